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

// process is a running child, as the test sees it.
type process struct {
	t       *testing.T
	proxies []*network.Proxy
	input   io.Writer
	stderr  *bufio.Scanner
	lines   []string // all that it has written, without the tallies
}

func startProcess(t *testing.T, j job, proxies []*network.Proxy) *process {
	text, err := json.Marshal(j)
	check(t, err)
	self, err := os.Executable()
	check(t, err)
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = append(os.Environ(), jobEnv+"="+string(text), "GOMAXPROCS=2") // go-redis sizes its pools by that
	input, err := cmd.StdinPipe()
	check(t, err)
	stderr, err := cmd.StderrPipe()
	check(t, err)
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	return &process{t: t, proxies: proxies, input: input, stderr: bufio.NewScanner(stderr)}
}

// reading is the totals of a process at one moment.
type reading struct {
	tally
	at             time.Time
	lines          int
	opened, closed int64 // connections
}

func (p *process) read() reading {
	_, _ = io.WriteString(p.input, "\n") // if the child has ended, its last lines say why
	r := reading{tally: p.nextTally()}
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

func (p *process) nextTally() (next tally) {
	for p.stderr.Scan() {
		if text, ok := strings.CutPrefix(p.stderr.Text(), tallyPrefix); ok {
			check(p.t, json.Unmarshal([]byte(text), &next))
			return next
		}
		p.lines = append(p.lines, p.stderr.Text())
	}
	p.t.Fatalf("the process has ended:\n%s", strings.Join(p.lines, "\n"))
	return next
}

// patience limits each wait for calls.
const patience = 3 * time.Minute

// follow reads the totals until done accepts them. It also returns the longest time by which a reading was late.
func (p *process) follow(from reading, done func(reading) bool) (to reading, stall time.Duration) {
	const pause = 50 * time.Millisecond
	for to = from; !done(to); {
		if to.at.Sub(from.at) > patience {
			p.t.Fatalf("only %d calls have ended in %v:\n%s", to.Calls-from.Calls, patience, strings.Join(p.lines, "\n"))
		}
		due := to.at.Add(pause)
		time.Sleep(pause)
		to = p.read()
		stall = max(stall, to.at.Sub(due))
	}
	return to, stall
}

// awaitCalls returns when n calls have ended since the start.
func (p *process) awaitCalls(n int64) {
	p.follow(p.read(), func(r reading) bool { return r.Calls >= n })
}

// watch returns the usage from now until the time has passed and so many calls have ended.
func (p *process) watch(atLeast time.Duration, calls int64) usage {
	from := p.read()
	to, stall := p.follow(from, func(r reading) bool { return r.at.Sub(from.at) >= atLeast && r.Calls-from.Calls >= calls })
	u := usage{
		took:        to.at.Sub(from.at),
		stall:       stall,
		calls:       to.Calls - from.Calls,
		opened:      to.opened - from.opened,
		closed:      to.closed - from.closed,
		requests:    to.Requests - from.Requests,
		spans:       to.Spans - from.Spans,
		failedSpans: to.FailedSpans - from.FailedSpans,
		lastFailure: to.LastFailure,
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
