package sim

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// epoch is the Unix time at which a synctest bubble's clock starts: midnight UTC, 2000-01-01.
const epoch = 946_684_800 * time.Second

// world is one run of a plan.
type world struct {
	plan  *Plan
	trace bool
	begun time.Time
	log   *ledger

	nodes     []*node
	clients   []*client
	resources [numLocks]*resource

	mu           sync.Mutex
	usedInstants map[time.Duration]bool // instants in which something happens
	owners       map[string]owner
	readers      map[owner]bool
	ownerCounts  [][numLocks]int
	sourceTokens [numLocks]backend.Token // the external source's last token for each key
	sourceCalls  []int                   // how often each client has called the Source
}

// Report is the result of a run.
type Report struct {
	Breaches []Breach
	Hash     uint64 // a hash of all events and their instants
	Attempts int
	Holds    int
	Turns    int // holds that took over another goroutine's lease
	Reads    int // holds of readers
	Together int // how often readers of two different clients held the lock together
	Writes   int
	Stale    int // writes that the resource refused
	Net      MessageCounts
	Timeline []string
}

// MessageCounts counts messages from clients to nodes.
type MessageCounts struct {
	Messages int
	Lost     int // requests that never arrived
	Mute     int // requests whose answer never arrived
	Twice    int // requests that arrived twice
	Shared   int // batches of several requests
}

// Run simulates a plan in its own synctest bubble, and returns the report. If a goroutine leaks,
// synctest panics, and Run reports that panic as a violation.
func Run(t *testing.T, p Plan, trace bool) (r Report) {
	defer func() {
		if e := recover(); e != nil {
			r.Breaches = append(r.Breaches, Breach{Quiet, fmt.Sprint(e)})
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		cryptotest.SetGlobalRandom(t, uint64(p.Seed))
		w := newWorld(&p, trace)
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.run()
		}()
		select {
		case <-done:
		case <-time.After(longestRun):
			w.log.recordBreach(Progress, "the run has not ended after %v", longestRun)
		}
		r = w.report()
	})
	return r
}

// longestRun is the virtual time after which a run counts as stuck. Without this limit a stuck run
// would never end, since synctest detects no deadlock while a timer, such as a hold's renewal
// timer, keeps firing.
const longestRun = time.Hour

func newWorld(p *Plan, trace bool) *world {
	w := &world{plan: p, trace: trace, begun: time.Now(), usedInstants: make(map[time.Duration]bool), owners: make(map[string]owner), readers: make(map[owner]bool), ownerCounts: make([][numLocks]int, len(p.Clients)), sourceCalls: make([]int, len(p.Clients))}
	w.log = newLedger(w)
	for i, n := range p.Nodes {
		w.nodes = append(w.nodes, newNode(w, i, n))
	}
	for i := range w.resources {
		w.resources[i] = &resource{w: w}
	}
	return w
}

func (w *world) now() time.Duration { return time.Since(w.begun) }

// after calls f after the delay d, plus as many nanoseconds as it takes to reach an instant with no
// other event. That keeps runs deterministic, since goroutines that wake together run in any order.
// For the same reason, no two goroutines may call after at the same instant.
func (w *world) after(d time.Duration, f func()) {
	now := w.now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.usedInstants[now+d] {
		d++
	}
	w.usedInstants[now+d] = true
	time.AfterFunc(d, f)
}

func (w *world) run() {
	for i := range w.plan.Clients {
		c, err := newClient(w, i)
		if err != nil {
			w.log.recordBreach(Truth, "client %d did not begin: %v", i, err)
			return
		}
		w.clients = append(w.clients, c)
	}
	for _, f := range w.plan.Faults {
		switch {
		case f.Lurks:
			w.after(f.At, func() { w.nodes[f.Node].armFault(f) })
		case f.Kind >= Crash:
			w.after(f.At, func() { w.nodes[f.Node].applyFault(f) })
		case f.Kind == Sleep:
			w.after(f.At, func() { w.clients[f.Client].suspend(f.By) })
		}
	}
	var programs sync.WaitGroup
	for _, c := range w.clients {
		programs.Go(func() {
			c.makeFirstContact()
			for i := range c.plan.Programs {
				programs.Go(func() { c.run(i) })
			}
		})
	}
	programs.Wait()
	// Wait until the faults and their effects have ended.
	time.Sleep(max(0, faultsEnd-w.now()) + quarantineTime + 2*maxTTL + w.plan.longestPark())
	if !w.plan.Brief {
		w.checkRecovery()
		w.checkMultiKeyProgress()
		w.checkJobRunsOnce()
		w.checkExport()
		w.checkRevoke()
		w.checkReaders()
		w.checkNightlyJob()
	}
	w.close()
	w.log.checkAllHolds()
}

// checkRecovery has all clients take every lock once more, at the same time.
func (w *world) checkRecovery() {
	var all sync.WaitGroup
	for _, c := range w.clients {
		if c.isDead() {
			continue
		}
		for key := range numSingleKeys {
			all.Go(func() { c.checkGetsLock(key) })
		}
	}
	all.Wait()
	w.waitAndCheckNothingLeft()
}

// waitAndCheckNothingLeft waits until all unlocked keys are released, and checks that nothing is
// left.
func (w *world) waitAndCheckNothingLeft() {
	settle := 6*w.plan.Latency + 10*ms
	for _, c := range w.plan.Clients {
		settle = max(settle, max(c.MinHold, c.Linger)+4*w.plan.Latency+10*ms)
	}
	time.Sleep(settle)
	w.checkNothingLeft()
}

// close makes each client lock and unlock once more, and closes the client right afterwards.
// Session.Close must release a lease that is kept for Linger. It does not release a lease that is
// kept for MinHold, so clients with MinHold skip the last lock. Package synctest fails the run if a
// goroutine leaks.
func (w *world) close() {
	for _, c := range w.clients {
		if !c.isDead() && c.plan.MinHold == 0 && !w.plan.Brief {
			c.checkGetsLock(0)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		if err := c.currentSession().Close(ctx); err != nil && !c.isDead() {
			w.log.recordBreach(Quiet, "client %d did not close: %v", c.id, err)
		}
		if err := c.nodes.Close(ctx); err != nil {
			w.log.recordBreach(Quiet, "the quorum of client %d did not close: %v", c.id, err)
		}
		cancel()
	}
	w.checkNothingLeft()
}

func (w *world) report() Report {
	l := w.log
	l.mu.Lock()
	defer l.mu.Unlock()
	return Report{
		Breaches: l.breaches, Hash: l.hash, Attempts: len(l.attempts),
		Holds: len(l.holds), Turns: l.handOvers, Reads: l.reads, Together: l.readerOverlaps, Writes: l.writes, Stale: l.staleWrites, Net: l.net, Timeline: l.timeline(),
	}
}

// countTokenSourceCall counts a client's call of the Source, and returns the new count.
func (w *world) countTokenSourceCall(client int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sourceCalls[client]++
	return w.sourceCalls[client]
}

// nextSourceToken returns the next token for a key from the external token source.
func (w *world) nextSourceToken(key int, floor backend.Token) backend.Token {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sourceTokens[key] = max(w.sourceTokens[key]+1, floor)
	return w.sourceTokens[key]
}

// Broke reports whether the run broke the given law, or any law if law is empty.
func (r *Report) Broke(law Law) bool {
	for _, b := range r.Breaches {
		if law == "" || b.Law == law {
			return true
		}
	}
	return false
}

// Add adds the counts of o to n.
func (n *MessageCounts) Add(o MessageCounts) {
	n.Messages += o.Messages
	n.Lost += o.Lost
	n.Mute += o.Mute
	n.Twice += o.Twice
	n.Shared += o.Shared
}
