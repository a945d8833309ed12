package contest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// fewCycles and manyCycles are the numbers of lock cycles in two runs. The difference between the
// runs' instruction counts excludes the cost of start-up and shutdown.
const fewCycles, manyCycles = 300, 2300

// countInstructions counts the CPU instructions of one uncontended lock and unlock, by running
// client and server under valgrind. Kernel instructions are not included.
func (h *fakeTB) countInstructions(ctx context.Context, s settings, sc scenario, raw io.Writer) error {
	if _, err := exec.LookPath("valgrind"); err != nil {
		fmt.Fprintln(s.log, "  not measured:", err)
		return nil
	}
	command, err := h.serverCommand(ctx, s.flavour)
	if err != nil {
		return err
	}
	return measureOnce(s, sc, raw, func(peer string) (map[string]float64, error) {
		job := sc.job
		job.Peer = peer
		counts := map[string]float64{}
		for cycles, sign := range map[int]float64{fewCycles: -1, manyCycles: 1} {
			job.Cycles = cycles
			dir := h.TempDir()
			if err := runUnderValgrind(ctx, command, dir, job); err != nil {
				return nil, err
			}
			for _, who := range []string{"client", "server"} {
				text, err := os.ReadFile(filepath.Join(dir, who))
				_, total, found := strings.Cut(string(text), "\nsummary: ")
				if !found {
					return nil, errors.Join(fmt.Errorf("valgrind has not counted the %s", who), err)
				}
				counts[who+" instructions"] += sign * floatOrZero(strings.TrimSpace(total)) / (manyCycles - fewCycles)
			}
		}
		return counts, nil
	})
}

// serverCommand returns the command that starts a server, without its options. It reads the command
// line of a running server, since the installed executable may be a wrapper script.
func (h *fakeTB) serverCommand(ctx context.Context, f redistest.Flavour) ([]string, error) {
	redistest.NeedsControl(h, f)
	running := redistest.Start(h, f, 1, "--set-proc-title", "no")[0]
	line, err := os.ReadFile("/proc/" + serverInfoField(ctx, running.Client(), "process_id") + "/cmdline")
	command, _, _ := strings.Cut(string(line), "\x00--port\x00")
	return strings.Split(command, "\x00"), err
}

// runUnderValgrind runs a job on a new server, and writes the instruction counts to the files
// "client" and "server" in dir.
func runUnderValgrind(ctx context.Context, command []string, dir string, job jobSpec) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stepTimeout)
	defer cancel()
	valgrind := func(who string) []string {
		out := filepath.Join(dir, who)
		return []string{"valgrind", "--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=" + out, "--log-file=" + out + ".log"}
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	job.Addrs = []string{free.Addr().String()}
	free.Close()
	_, port, _ := net.SplitHostPort(job.Addrs[0])
	args := slices.Concat(valgrind("server"), command, []string{"--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", "", "--hz", "1"})
	server := exec.CommandContext(ctx, args[0], args[1:]...)
	if err := server.Start(); err != nil {
		return err
	}
	defer server.Wait()
	defer server.Process.Signal(syscall.SIGTERM)
	for began := time.Now(); ; {
		conn, err := net.Dial("tcp", job.Addrs[0])
		if err == nil {
			conn.Close()
			break
		}
		if !sleep(ctx, 50*time.Millisecond) || time.Since(began) > time.Minute {
			return fmt.Errorf("the server did not start under valgrind: %w", err)
		}
	}

	// Run the client without preemption signals, which valgrind can't follow, and with
	// GOMAXPROCS=1, since valgrind would count the instructions of idle threads that spin.
	p, err := spawn(ctx, job, append([]string{"env", "GODEBUG=asyncpreemptoff=1", "GOMAXPROCS=1"}, valgrind("client")...)...)
	if err != nil {
		return err
	}
	var ready, done roundReport
	err = errors.Join(p.enc.Encode(&roundRequest{}), p.dec.Decode(&ready), p.dec.Decode(&done), p.in.Close(), p.cmd.Wait())
	if done.Err != "" {
		return errors.New(done.Err)
	}
	return err
}
