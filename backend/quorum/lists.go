package quorum

// This file keeps this quorum's list of nodes on record with those nodes, and finds out which other
// lists are in use there. lists_judge.go decides what follows from them.

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/hooks"
)

// maxRegisterInterval is the time between two registrations, unless MaxTTL is short.
const maxRegisterInterval = 5 * time.Second

// lists registers a quorum's list of nodes. It does so in the background, also while no lock is
// wanted, so that no lock has to wait for it. A nil *lists does nothing.
type lists struct {
	q          *Backend
	registrars []hooks.Registrar
	interval   time.Duration

	mu       sync.Mutex
	view     listsView
	recorded promise // the period for which a majority has the list on record

	// parksEnd is when the last park of this quorum ends, and parksRecorded until when a majority has
	// that on record.
	parksEnd, parksRecorded time.Time

	failure *backend.QuorumError // nil unless the last registration has missed a majority
	refused bool                 // view.refused was still true at the end of the last registration
	used    bool                 // a call has needed the record since the last registration
	active  bool                 // a registration is running or scheduled
	running chan struct{}        // closed when the running registration ends; nil if there is none
	timer   *time.Timer
}

func init() {
	hooks.RecordLists = func(quorum any, nodes []hooks.Registrar) {
		q := quorum.(*Backend)
		interval := min(max(q.maxTTL/6, 2*q.silenceLimit()), maxRegisterInterval)
		q.lists = &lists{q: q, registrars: nodes, interval: interval, view: newListsView(nodes)}
	}
}

// prepare begins a registration if none is scheduled, and does not wait for it. It returns an error
// if an older list is known to rule out every majority.
func (l *lists) prepare() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.active {
		l.startLocked()
	}
	if l.refused {
		return errOlderList
	}
	return nil
}

// awaitRecord waits until the list is on record for a lease's term, and for a park that ends at parkEnds.
// Either time may be zero.
func (l *lists) awaitRecord(ctx context.Context, termEnds, parkEnds time.Time) restriction {
	if l == nil {
		return restriction{}
	}
	noneCounts := func(why error) restriction {
		return restriction{uncounted: slices.Repeat([]error{why}, len(l.registrars))}
	}
	// Count from a new reading of the clock, so that a suspension since the registration shows.
	now := time.Now()
	needed := now.Add(min(termEnds.Sub(now), l.q.maxTTL-backend.Drift(l.q.maxTTL)))

	l.mu.Lock()
	defer l.mu.Unlock()
	l.used = true
	l.parksEnd = latest(parkEnds, l.parksEnd)
	for !termEnds.IsZero() && !l.recorded.isValidAt(needed) || l.parksRecorded.Before(parkEnds) {
		if l.refused && l.active {
			return noneCounts(errOlderList)
		}
		done := l.startLocked()
		l.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
		l.mu.Lock()
		if err := ctx.Err(); err != nil {
			return noneCounts(err)
		}
		if l.failure != nil {
			return restriction{uncounted: l.failure.Nodes}
		}
	}
	if !l.active {
		l.startLocked()
	}
	return l.view.restriction
}

// checkCounted returns an error if the node's vote is known not to count.
func (l *lists) checkCounted(n *node) error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view.check(n.index)
}

// startLocked begins a registration unless one is running, and returns the channel that its end
// closes. The caller must be counted in inFlight.
func (l *lists) startLocked() <-chan struct{} {
	if l.running == nil {
		l.running, l.active = make(chan struct{}), true
		if l.timer != nil {
			l.timer.Stop()
		}
		l.q.spawn(l.run)
	}
	return l.running
}

// run is one registration, and schedules the next. An idle quorum stops registering if its record
// restricts a younger list, unless an older list restricts it: it could not see that list's end once a
// node has died. Closing the nodes' clients stops it too.
func (l *lists) run() {
	for range 3 { // enough to be refused, to find that this was too early, and to register
		if !l.askNodes() {
			break
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.running)
	isClosed := l.failure != nil && errors.Is(l.failure, backend.ErrClientClosed)
	l.active = !isClosed && (l.used || l.view.uncounted != nil || !l.view.restrictsOthers)
	l.running, l.used, l.refused = nil, false, l.view.refused
	if l.active {
		l.timer = time.AfterFunc(l.interval, l.runAgain)
	}
}

func (l *lists) runAgain() {
	if l.q.inFlight.Begin() {
		defer l.q.inFlight.End()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.startLocked()
	}
}

// askNodes sends each node one request, and reports whether to ask again at once. A quorum that can
// get no lock only reads the record, so that it keeps no other list out.
func (l *lists) askNodes() (again bool) {
	q, ctx, begun := l.q, context.Background(), time.Now()
	life, parkLife := q.maxTTL+2*l.interval, time.Duration(0)
	lives := make(map[string]time.Duration)

	l.mu.Lock()
	writes, knowsOlder := l.failure == nil && !l.view.refused, len(l.view.older) > 0
	wasRecorded := l.recorded.isValidAt(begun)
	if !wasRecorded || knowsOlder {
		clear(l.view.oldestOn)
	}
	oldestOn := slices.Clone(l.view.oldestOn)
	if writes {
		lives[l.view.name] = life
	}
	if writes && l.parksEnd.After(begun) {
		parkLife = l.parksEnd.Sub(begun) + l.interval // the margin covers the parks that follow
		lives[parkedPrefix+l.view.name] = parkLife
	}
	l.mu.Unlock()

	s := newVotes[listing](q, "check", "")
	patience := q.silenceLimit()
	for i, n := range q.nodes {
		patience = max(patience, 4*l.registrars[i].Latency()) // it may have to open a connection
		s.ask(ctx, n, q.opts.NodeTimeout, func(ctx context.Context, n *node) (listing, error) {
			names, err := l.registrars[i].Register(ctx, lives, oldestOn[i])
			if err == nil && n.guard != nil && n.health.stateAt(time.Now()).aside {
				q.spawn(n.recheckQuarantine) // take it back, or the next lock would not wait for its parks
			}
			return listing{names: names, intact: knowsOlder && err == nil && n.checkNoLeaseLost(ctx) == nil}, err
		})
	}
	_ = s.collect(ctx, func() bool { return s.verdict() != undecided }) // ctx never ends
	switch {
	case !s.agreed():
	case wasRecorded || !writes:
		s.collectRest(ctx, min(q.silenceLimit(), l.interval/4), waitForAllVotes) // the record must not run out
	default:
		// Another list may be on record with none but the slowest node.
		s.collectFor(ctx, min(patience, maxRegisterInterval), waitForAllVotes)
	}

	l.mu.Lock()
	l.view.update(s.replies, begun)
	l.failure = nil
	switch {
	case !s.agreed():
		l.failure = s.failure()
	case writes && !l.view.refused:
		l.recorded = promise{begun, begun.Add(life - backend.Drift(life))}
		l.parksRecorded = begun.Add(parkLife)
	case knowsOlder:
		l.recorded = promise{} // rely on the end of an older list only after writing the record again
	}
	again = l.failure == nil && writes == l.view.refused
	l.mu.Unlock()

	if slices.ContainsFunc(s.replies, func(r reply[listing]) bool { return r.has(isReplyPending) }) {
		q.spawn(func() {
			_ = s.collect(ctx, waitForAllVotes)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.view.update(s.replies, begun)
		})
	}
	if again && writes {
		// The same nodes under other addresses look like another list until its record is on all.
		time.Sleep(q.silenceLimit())
	}
	return again
}
