package interop

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// worker is a goroutine of a client's process.
type worker struct {
	side string
	id   int
	in   io.Writer
}

func (w *worker) sendCommand(verb string) { fmt.Fprintln(w.in, w.id, verb) }

// workerAnswer is a line that a worker prints: "held" with a token, "free", or a failure.
type workerAnswer struct {
	from  *worker
	line  string
	verb  string
	token int64
}

func serverURLs(servers []*redistest.Server) (all []string) {
	for _, addr := range redistest.Addrs(servers) {
		all = append(all, "redis://"+addr)
	}
	return all
}

// startClient starts a client, which ends with the test, and returns its workers.
func startClient(t *testing.T, answers chan<- workerAnswer, side, program, mode string, servers []*redistest.Server) []*worker {
	return startClientAt(t, answers, side, program, mode, serverURLs(servers))
}

// startClientAt is like startClient, but takes URLs.
func startClientAt(t *testing.T, answers chan<- workerAnswer, side, program, mode string, urls []string) []*worker {
	cmd := exec.Command(program, append([]string{mode, lockKey}, urls...)...)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	all := []*worker{{side, 0, in}, {side, 1, in}}
	read := make(chan struct{})
	go func() {
		defer close(read)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			a, id := workerAnswer{line: lines.Text()}, 0
			fmt.Sscan(a.line, &id, &a.verb, &a.token)
			a.from = all[id]
			select {
			case answers <- a:
			case <-t.Context().Done():
			}
		}
	}()
	t.Cleanup(func() {
		in.Close()
		<-read
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s client: %v", side, err)
		}
	})
	return all
}
