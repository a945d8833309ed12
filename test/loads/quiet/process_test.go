package quiet_test

import (
	"bufio"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// childProcess is a running child, as the test sees it.
type childProcess struct {
	t       *testing.T
	proxies []*network.Proxy
	input   io.Writer
	stderr  *bufio.Scanner
	lines   []string // the child's stderr so far, without the totals
}

func startProcess(t *testing.T, j childJob, proxies []*network.Proxy) *childProcess {
	text, err := json.Marshal(j)
	mustSucceed(t, err)
	self, err := os.Executable()
	mustSucceed(t, err)
	cmd := exec.CommandContext(t.Context(), self)
	// Fix GOMAXPROCS, since go-redis derives the size of its connection pools from it.
	cmd.Env = append(os.Environ(), jobEnv+"="+string(text), "GOMAXPROCS=2")
	input, err := cmd.StdinPipe()
	mustSucceed(t, err)
	stderr, err := cmd.StderrPipe()
	mustSucceed(t, err)
	mustSucceed(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed the child
	return &childProcess{t: t, proxies: proxies, input: input, stderr: bufio.NewScanner(stderr)}
}

// snapshot is the totals of a process at one moment.
type snapshot struct {
	childTotals
	at             time.Time
	lines          int
	opened, closed int64 // the numbers of connections opened and closed
}

func (p *childProcess) takeSnapshot() snapshot {
	// Ignore a write error: if the child has exited, its last lines of output say why.
	_, _ = io.WriteString(p.input, "\n")
	r := snapshot{childTotals: p.nextTotals()}
	r.at = time.Now()
	r.lines = len(p.lines)
	for _, proxy := range p.proxies {
		traffic := proxy.Traffic()
		r.opened += int64(traffic.Opened)
		r.closed += int64(traffic.Closed)
		r.Requests += int64(traffic.Requests)
	}
	return r
}

func (p *childProcess) nextTotals() (next childTotals) {
	for p.stderr.Scan() {
		if text, ok := strings.CutPrefix(p.stderr.Text(), totalsPrefix); ok {
			mustSucceed(p.t, json.Unmarshal([]byte(text), &next))
			return next
		}
		p.lines = append(p.lines, p.stderr.Text())
	}
	p.t.Fatalf("the process has ended:\n%s", strings.Join(p.lines, "\n"))
	return next
}

// waitLimit is the longest time for which the test waits for a child process to complete its calls.
const waitLimit = 3 * time.Minute

// pollUntil takes snapshots until done returns true. It also returns the longest time by which a
// snapshot was late.
func (p *childProcess) pollUntil(from snapshot, done func(snapshot) bool) (to snapshot, stall time.Duration) {
	const pause = 50 * time.Millisecond
	for to = from; !done(to); {
		if to.at.Sub(from.at) > waitLimit {
			p.t.Fatalf("only %d calls have ended in %v:\n%s", to.Calls-from.Calls, waitLimit, strings.Join(p.lines, "\n"))
		}
		due := to.at.Add(pause)
		time.Sleep(pause)
		to = p.takeSnapshot()
		stall = max(stall, to.at.Sub(due))
	}
	return to, stall
}

// awaitCalls returns when n calls have ended since the start, with the longest stall meanwhile.
func (p *childProcess) awaitCalls(n int64) (stall time.Duration) {
	_, stall = p.pollUntil(p.takeSnapshot(), func(r snapshot) bool { return r.Calls >= n })
	return stall
}

// measureUsage returns the usage from now until atLeast has passed and the given number of calls
// have ended.
func (p *childProcess) measureUsage(atLeast time.Duration, calls int64) usage {
	from := p.takeSnapshot()
	to, stall := p.pollUntil(from, func(r snapshot) bool { return r.at.Sub(from.at) >= atLeast && r.Calls-from.Calls >= calls })
	u := usage{
		took:         to.at.Sub(from.at),
		longestStall: stall,
		calls:        to.Calls - from.Calls,
		opened:       to.opened - from.opened,
		closed:       to.closed - from.closed,
		requests:     to.Requests - from.Requests,
		spans:        to.Spans - from.Spans,
		failedSpans:  to.FailedSpans - from.FailedSpans,
		lastFailure:  to.LastFailure,
	}
	for _, line := range p.lines[from.lines:] {
		if strings.HasPrefix(line, slogPrefix) {
			u.slog = append(u.slog, line)
		} else {
			u.stderr = append(u.stderr, line)
		}
	}
	return u
}
