package interrupt

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// clientTimeout is how long a client on the simulated network waits for a reply. Unlock keeps
// waiting for up to a second after its context has ended. clientTimeout is longer than that second,
// as the timeouts of real clients are.
const clientTimeout = 1200 * time.Millisecond

// A mishap is a kind of fault that the simulated network injects into a request.
type mishap string

const (
	slowRequest       mishap = "slow"  // other requests overtake it, but it is answered in time
	duplicatedRequest mishap = "twice" // the server runs it twice; the client gets the second reply

	// With the following mishaps, the client gets no reply and the request counts as late. It may
	// reach its server at once, which looks like a lost reply. It may also arrive after any later
	// request to that server, or never.
	brokenConnection mishap = "broken"    // the connection breaks
	silentTimeout    mishap = "silent"    // the client waits until its time-out
	abandonedRequest mishap = "abandoned" // like silentTimeout, and the program's context ends
)

var mishaps = []mishap{slowRequest, duplicatedRequest, brokenConnection, silentTimeout, abandonedRequest}

func (m mishap) isLate() bool {
	return m == brokenConnection || m == silentTimeout || m == abandonedRequest
}

// A requestID names the nth request of the process under test to a server.
type requestID struct{ server, n int }

func (id requestID) String() string { return fmt.Sprintf("%d.%d", id.server, id.n) }

// A wireFault says which request gets a network fault, and which kind.
type wireFault struct {
	request requestID
	mishap  mishap

	// minOvertakers is the minimum number of other requests that reach the server before the
	// delayed request does.
	minOvertakers int
}

// A plan lists the faults to inject in one run of TestSearch.
type plan []wireFault

// String returns the form that parsePlan reads, such as 0.3/broken/1+0.4/slow/0.
func (p plan) String() string {
	var parts []string
	for _, f := range p {
		parts = append(parts, fmt.Sprintf("%v/%s/%d", f.request, f.mishap, f.minOvertakers))
	}
	return strings.Join(parts, "+")
}

func parsePlan(text string) (p plan, _ error) {
	for part := range strings.SplitSeq(text, "+") {
		var f wireFault
		_, err := fmt.Sscanf(strings.ReplaceAll(part, "/", " "), "%d.%d %s %d", &f.request.server, &f.request.n, &f.mishap, &f.minOvertakers)
		if err != nil || !slices.Contains(mishaps, f.mishap) {
			return nil, fmt.Errorf("%q is no fault like 0.3/broken/1", part)
		}
		p = append(p, f)
	}
	return p, nil
}

// index returns the index in p of the fault for the request id, or -1 if there is no such fault.
func (p plan) index(id requestID) int {
	return slices.IndexFunc(p, func(f wireFault) bool { return f.request == id })
}

// A choice is a point in a run at which the search can branch: the sending of a request, or the
// arrival of a late request.
type choice struct {
	request    requestID
	duringCall string // the public call in which the program sent the request, if any
	arrives    bool
	overtakers int           // for an arrival, how many requests have overtaken the late request
	delay      time.Duration // for an arrival, how late the request is
}

// A wire is the simulated network between the processes of a run and its servers. It injects the
// plan's faults into the requests of the process under test, and records the points at which
// another run could differ.
type wire struct {
	r    *run
	plan plan

	mu             sync.Mutex // a server holds it while it carries out a request
	servers        [4]*server
	otherProcesses int
	choices        []choice
	closers        []io.Closer
}

// A server is a fake Redis server or cas table on the simulated network, with its delayed requests.
type server struct {
	storage
	sent         int // the number of requests from the process under test
	lateRequests []*lateRequest
}

type storage interface {
	// snapshot returns a string that represents the stored data. The string changes if and only if
	// a request changes that data.
	snapshot() string
}

// A request is one message to a server.
type request struct {
	name string // the name shown in the log
	// execute executes the request on the server. The client gets the reply only if answer is
	// true.
	execute func(answer bool)

	// unrepeatable means that the request can be executed only once, because it consumes connection
	// state, such as a WATCH.
	unrepeatable bool
}

type lateRequest struct {
	request
	fault           wireFault
	sent            time.Time
	chancesToArrive int // how many chances to arrive the request has had

	snapshot string // the server's data at the last call of isDue
	polls    int    // how many calls of isDue in a row have seen that snapshot

	// hasNoEffect means that executing the request does not change the server's data, as long as
	// that data equals snapshot.
	hasNoEffect bool
}

// A host is one process's endpoint on the simulated network.
type host struct {
	*wire
	name      string
	latencies [4]time.Duration // indexed by server
	faulty    bool
}

// These are a process's latencies to each server. When two processes race, each is closer to
// different servers. So each process wins some nodes of a quorum, or one of the two stores of
// package move. All values differ, so that events rarely coincide.
var (
	nearLatencies   = [4]time.Duration{1000e3, 1103e3, 2011e3, 1207e3}
	farLatencies    = [4]time.Duration{1499e3, 1601e3, 1213e3, 1709e3}
	mediumLatencies = [4]time.Duration{1301e3, 1907e3, 1753e3, 1409e3}
)

func (w *wire) hostUnderTest() *host {
	if w.r.sc.contention == behindInRace {
		return &host{w, "the program", farLatencies, true}
	}
	return &host{w, "the program", nearLatencies, true}
}

// otherHost returns the host for an additional process. No faults are injected into its requests.
func (w *wire) otherHost() *host {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.otherProcesses++
	h := &host{w, fmt.Sprint("process ", w.otherProcesses), mediumLatencies, false}
	switch {
	case w.otherProcesses > 1:
	case w.r.sc.contention == behindInRace:
		h.latencies = nearLatencies
	default:
		h.latencies = farLatencies
	}
	return h
}

// storageAt returns the storage of server i. The first call creates it with start.
func storageAt[S storage](w *wire, i int, start func() S) S {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.servers[i] == nil {
		w.servers[i] = &server{storage: start()}
	}
	return w.servers[i].storage.(S)
}

// send carries a request to server i, and returns its mishap, if it has one.
func (h *host) send(i int, req request) mishap {
	f := h.nextRequestFault(i)
	if f.mishap != "" {
		h.r.noteEvent(&h.r.messageFaultAt, fmt.Sprintf("request %v is %s", f.request, f.mishap))
	}
	time.Sleep(h.latencies[i])
	switch f.mishap {
	case slowRequest:
		time.Sleep(3 * shortWork)
	case duplicatedRequest:
		h.r.noteEvent(&h.r.duplicatedAt, "a request is doubled")
	case abandonedRequest:
		h.r.endContext()
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.r.logf("  %s, request %v: %s", h.name, f.request, req.name)
	s := h.servers[i]
	switch {
	case f.mishap.isLate():
		s.lateRequests = append(s.lateRequests, &lateRequest{request: req, fault: f, sent: time.Now()})
	case f.mishap == duplicatedRequest:
		req.execute(false)
		req.execute(true)
	default:
		req.execute(true)
	}
	h.deliverLate(s)
	return f.mishap
}

// roundTrip sends one request over the simulated network, runs do as the server's handler, and
// returns the reply. The request stays in flight if ctx ends.
func roundTrip[T any](ctx context.Context, h *host, server int, name string, do func() (T, error)) (T, error) {
	type reply struct {
		result T
		err    error
	}
	replies := make(chan reply, 1)
	carryOut := func(answer bool) {
		if result, err := do(); answer {
			replies <- reply{result, err}
		}
	}
	go func() {
		m := h.send(server, request{name: name, execute: carryOut})
		if !m.isLate() {
			return
		}
		if m != brokenConnection {
			time.Sleep(clientTimeout)
		}
		replies <- reply{err: errNoAnswer}
	}()
	select {
	case r := <-replies:
		return r.result, r.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

// nextRequestFault numbers a request to server i, and returns the fault that the plan has for it,
// if any. A request that is exempt from faults gets no number.
func (h *host) nextRequestFault(i int) wireFault {
	h.r.mu.Lock()
	exposed := h.faulty && !h.r.programStart.IsZero() && !h.r.faultsStopped
	during := h.r.currentCall
	h.r.mu.Unlock()
	id := requestID{server: i}
	if !exposed {
		return wireFault{request: id}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.servers[i].sent++
	id.n = h.servers[i].sent
	h.choices = append(h.choices, choice{request: id, duringCall: during})
	if at := h.plan.index(id); at >= 0 {
		return h.plan[at]
	}
	return wireFault{request: id}
}

// deliverLate executes the delayed requests that are due. If a request leaves the server's data
// unchanged, it stays pending, unless it is unrepeatable. That way TestSearch only spends runs on
// arrival times at which the request has an effect. The caller must hold w.mu.
func (w *wire) deliverLate(s *server) {
	s.lateRequests = slices.DeleteFunc(s.lateRequests, func(late *lateRequest) bool {
		before := s.snapshot()
		if !late.isDue(before) {
			return false
		}
		late.execute(false)
		if s.snapshot() == before {
			late.hasNoEffect = true
			return late.unrepeatable
		}
		w.r.logf("* request %v arrives", late.fault.request)
		c := w.choices[slices.IndexFunc(w.choices, func(c choice) bool { return c.request == late.fault.request })]
		c.arrives, c.overtakers, c.delay = true, late.chancesToArrive-1, time.Since(late.sent)
		w.choices = append(w.choices, c)
		return true
	})
}

// maxPolls limits how many arrival times are tried for a delayed request while the server's data
// stays the same. A waiter polls hundreds of times, and without the limit each poll would add an
// arrival time to try.
const maxPolls = 6

// isDue reports whether the delayed request should arrive now, given the server's current snapshot.
// Each call counts as one opportunity to arrive.
func (l *lateRequest) isDue(snapshot string) bool {
	if snapshot != l.snapshot {
		l.snapshot, l.polls, l.hasNoEffect = snapshot, 0, false
	}
	l.chancesToArrive++
	l.polls++
	return l.chancesToArrive > l.fault.minOvertakers && l.polls <= maxPolls && !l.hasNoEffect
}

// flush delivers the late requests that are due, and discards the rest.
func (w *wire) flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.servers {
		if s != nil {
			w.deliverLate(s)
			s.lateRequests = nil
		}
	}
}

// mostDelayedArrival returns the choice for the late request that arrived with the longest delay.
// It returns the zero value if no late request has had an effect.
func (w *wire) mostDelayedArrival() (c choice) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, other := range w.choices {
		if other.delay > c.delay {
			c = other
		}
	}
	return c
}

// closeAtEnd makes the wire close a client at the end of the run.
func (w *wire) closeAtEnd(c io.Closer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closers = append(w.closers, c)
}

func (w *wire) close() {
	w.mu.Lock()
	closers := w.closers
	w.mu.Unlock()
	for _, c := range closers {
		_ = c.Close()
	}
	// Give the adapters' goroutines time to end. The adapters have no Close that waits for them.
	time.Sleep(ttl)
}
