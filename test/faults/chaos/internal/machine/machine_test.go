package machine_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distmutex/distmutex/test/faults/chaos/internal/machine"
)

const childEnv = "DISTMUTEX_MACHINE_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		childMain()
		return
	}
	os.Exit(m.Run())
}

// childMain prints, for each line that it reads, how far three clocks have advanced since the last
// line: the monotonic clock, the wall clock and CLOCK_BOOTTIME. Then it sleeps, and prints how long
// that took by its own clock.
func childMain() {
	if os.Getenv(childEnv) == busyChild {
		go func() {
			for {
				runtime.GC() // stops all goroutines, over and over
			}
		}()
	}
	if err := machine.Enter(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return
	}
	in := bufio.NewScanner(os.Stdin)
	last, boot := readClocks()
	for in.Scan() {
		now, b := readClocks()
		fmt.Println(int64(now.Sub(last)), int64(now.Round(0).Sub(last.Round(0))), b-boot)
		last, boot = now, b
		time.Sleep(childSleep)
		fmt.Println(int64(time.Since(now)))
	}
}

// readClocks reads Go's clock and CLOCK_BOOTTIME at nearly the same moment. It tries ten times, and
// returns the pair of readings that took the least time.
func readClocks() (now time.Time, boot int64) {
	narrow := time.Hour
	for range 10 {
		n, b := time.Now(), machine.ReadClock(unix.CLOCK_BOOTTIME)
		if width := time.Since(n); width < narrow {
			now, boot, narrow = n, b, width
		}
	}
	return now, boot
}

const (
	// These are the values of childEnv.
	idleChild = "calm"

	busyChild = "busy"
)

const childSleep = 400 * time.Millisecond

// process is a child process, with its standard input and output.
type process struct {
	*machine.Machine
	t   *testing.T
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

func startChild(t *testing.T, how string) *process {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"="+how)
	cmd.Stderr = os.Stderr
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	p := &process{t: t, cmd: cmd, in: in, out: bufio.NewReader(out)}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	var err error
	if p.Machine, err = machine.Adopt(cmd.Process.Pid); err != nil {
		t.Skipf("not checked: this system suspends no process: %v", err)
	}
	return p
}

// readDurations reads a line of durations.
func (p *process) readDurations(into ...any) {
	p.t.Helper()
	line, err := p.out.ReadString('\n')
	if _, scan := fmt.Sscan(line, into...); err != nil || scan != nil {
		p.t.Fatalf("%q: %v, %v", line, err, scan)
	}
}

func (p *process) suspendFor(d time.Duration) {
	p.t.Helper()
	if err := p.Suspend(); err != nil || !p.Asleep() {
		p.t.Fatal("suspend: ", err)
	}
	time.Sleep(d)
	if err := p.Resume(); err != nil || p.Asleep() {
		p.t.Fatal("resume: ", err)
	}
}

// The monotonic clock and timers don't count the time of a suspension. The wall clock and
// CLOCK_BOOTTIME do.
func TestMonotonicClockStopsWhileSuspended(t *testing.T) {
	p := startChild(t, idleChild)
	var mono, wall, boot, napped int64
	ask := func() { fmt.Fprintln(p.in); p.readDurations(&mono, &wall, &boot) }
	ask()
	p.readDurations(&napped)
	begun := time.Now()
	p.suspendFor(2 * time.Second)
	p.suspendFor(time.Second)
	ask()
	slept := 3 * time.Second
	for name, d := range map[string]int64{"wall": wall, "boot": boot} {
		if lost := time.Duration(d - mono); lost < slept || lost > slept+time.Since(begun)/2 {
			t.Errorf("the %s clock gained %v, slept %v", name, lost, slept)
		}
	}
	begun = time.Now()
	p.suspendFor(time.Second) // the child is in time.Sleep during this suspension
	if p.readDurations(&napped); time.Duration(napped) < childSleep || time.Since(begun) < time.Second+childSleep/2 {
		t.Errorf("it slept for %v by its clock, and %v of ours", time.Duration(napped), time.Since(begun))
	}
}

func TestResumeAndSuspendFailAfterAKill(t *testing.T) {
	p := startChild(t, idleChild)
	if err := p.Suspend(); err != nil {
		t.Fatal(err)
	}
	p.cmd.Process.Kill()
	p.cmd.Wait()
	<-p.Gone()
	if err := p.Resume(); !errors.Is(err, unix.ESRCH) {
		t.Errorf("resume: %v, want %v", err, unix.ESRCH)
	}
	if err := p.Suspend(); !errors.Is(err, unix.ESRCH) {
		t.Errorf("suspend: %v, want %v", err, unix.ESRCH)
	}
}

func TestAdoptFailsIfTheProcessEnds(t *testing.T) {
	cmd := exec.Command("cat") // cat ends without having called Enter
	in, err1 := cmd.StdinPipe()
	if err := errors.Join(err1, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	time.AfterFunc(50*time.Millisecond, func() { in.Close() })
	if _, err := machine.Adopt(cmd.Process.Pid); !errors.Is(err, unix.ESRCH) {
		t.Errorf("adopt: %v, want %v", err, unix.ESRCH)
	}
	cmd.Wait()
	if _, err := machine.Adopt(cmd.Process.Pid); !errors.Is(err, unix.ESRCH) {
		t.Errorf("adopt what has ended: %v, want %v", err, unix.ESRCH)
	}
}

// A process must not hang after it has called Enter, however busy it was at that moment.
func TestBusyProcessIsAdopted(t *testing.T) {
	for range 20 {
		p := startChild(t, busyChild)
		var mono, wall, boot int64
		fmt.Fprintln(p.in)
		p.readDurations(&mono, &wall, &boot)
		p.cmd.Process.Kill()
		p.cmd.Wait()
		<-p.Gone()
	}
}
