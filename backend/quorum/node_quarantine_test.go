package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// quarantineDouble is a node whose quarantine error and clock the test can set.
type quarantineDouble struct {
	*backendtest.Double
	unreachable   atomic.Bool
	mu            sync.Mutex
	err           error
	clockAhead    time.Duration
	clockKnown    bool
	identityCalls int
	last          backend.Lease
}

var errUnreachable = errors.New("out of reach")

func (d *quarantineDouble) failIfUnreachable(context.Context, backendtest.Call) error {
	if d.unreachable.Load() {
		return errUnreachable
	}
	return nil
}

func (d *quarantineDouble) grant(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := d.Inner.Acquire(ctx, want)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.last = got
	}
	if d.err != nil {
		return backend.Lease{}, d.err
	}
	return got, err
}

func (d *quarantineDouble) Clock() (ahead, within time.Duration, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.clockAhead, 10 * time.Millisecond, d.clockKnown
}

func (d *quarantineDouble) Identity(context.Context) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.identityCalls++
	if d.unreachable.Load() {
		return "", errUnreachable
	}
	d.clockKnown = true
	return "", nil
}

// lastGrant returns the last lease that the node granted, as the node saw it.
func (d *quarantineDouble) lastGrant() backend.Lease {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.last
}

func (d *quarantineDouble) setErrAndClock(err error, clock time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err, d.clockAhead = err, clock
}

// newQuarantineQuorum returns a quorum of n quarantineDouble nodes, those nodes, and a function
// that returns the OnNode reports since its last call.
func newQuarantineQuorum(t *testing.T, n int) (*quorum.Backend, []*quarantineDouble, func() string) {
	t.Helper()
	var nodes []*quarantineDouble
	var members []backend.Backend
	for range n {
		d := &quarantineDouble{Double: backendtest.New(memory.New(nil))}
		d.OnRequest(d.failIfUnreachable)
		d.OnAcquire(d.grant)
		nodes, members = append(nodes, d), append(members, d)
	}
	var mu sync.Mutex
	var told []string
	q, err := quorum.New(members, &quorum.Options{OnNode: func(s backend.NodeState) {
		mu.Lock()
		defer mu.Unlock()
		word := "in use"
		if s.Aside {
			word = fmt.Sprint("aside: ", s.Err)
		}
		told = append(told, s.Name+" "+word)
	}})
	if err != nil {
		t.Fatal(err)
	}
	return q, nodes, func() string {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		defer func() { told = nil }()
		return fmt.Sprint(told)
	}
}

var errRecovering = &quorum.UncountedError{Reason: quorum.Recovering, Left: 3 * time.Second}

// With one of three nodes quarantined, all calls must succeed, and OnNode must report the node
// once.
func TestQuarantinedMinorityFailsNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes, told := newQuarantineQuorum(t, 3)
		nodes[1].setErrAndClock(errRecovering, 0)
		for i := range 5 {
			held := mustAcquire(t, q, fmt.Sprint(i))
			// Wait until the Acquire has reached all nodes. An earlier Release would cancel the
			// request to the last node.
			synctest.Wait()
			if err := errors.Join(q.Renew(t.Context(), held), q.Release(t.Context(), held)); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Second)
		}
		if got, want := told(), "[node 1 aside: acquire \"k\" on node 1: quarantined for another 3s: it may have forgotten locks]"; got != want {
			t.Errorf("told %s, want %s", got, want)
		}
		if nodes[1].identityCalls < 5 {
			t.Errorf("it was asked %d times who it is: it may be another server by now", nodes[1].identityCalls)
		}
		nodes[1].setErrAndClock(nil, 0)
		held := mustAcquire(t, q, "again")
		synctest.Wait()
		if got, want := told(), "[node 1 in use]"; got != want {
			t.Errorf("told %s, want %s", got, want)
		}
		if err := q.Release(t.Context(), held); err != nil {
			t.Error(err)
		}
	})
}

// Two of three nodes are quarantined. Neither their grants nor their refusals count.
func TestQuarantinedMajorityIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes, _ := newQuarantineQuorum(t, 3)
		nodes[0].setErrAndClock(errRecovering, 0)
		nodes[1].setErrAndClock(errRecovering, 0)
		_, err := q.Acquire(t.Context(), leaseFor("a"))
		var e *quorum.UncountedError
		if !errors.Is(err, backend.ErrUnavailable) || backend.UnavailableFor(err) != 3*time.Second {
			t.Errorf("got %v for %v, want that it is unavailable for 3 s", err, backend.UnavailableFor(err))
		}
		if !errors.As(err, &e) || e.Left != 3*time.Second || e.ErrorType() != "recovering" || errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want an unknown outcome that says how long", err)
		}
		if err := q.Release(t.Context(), leaseFor("a")); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		// Acquire must report an unknown outcome, not ErrHeld, even if another owner holds the key
		// on the only node that counts.
		if _, err := nodes[2].Inner.Acquire(t.Context(), leaseFor("other")); err != nil {
			t.Fatal(err)
		}
		if _, err := q.Acquire(t.Context(), leaseFor("b")); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
		q.Release(t.Context(), leaseFor("b"))
	})
}

// A hold survives if its nodes lose their data one after another. Each quarantined node is given
// the key again, and its renewals count since they come before its earlier grant has expired.
func TestHoldSurvivesRollingDataLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes, _ := newQuarantineQuorum(t, 3)
		held := mustAcquire(t, q, "a")
		time.Sleep(10 * ms) // until all nodes have granted it
		for _, n := range nodes {
			if err := n.Inner.Release(t.Context(), n.lastGrant()); err != nil {
				t.Fatal(err)
			}
			n.setErrAndClock(errRecovering, 0)
			for range 2 {
				// Let time pass, since the node refuses a lease unless its Start is later than the
				// Release above.
				time.Sleep(ms)
				held.Start = time.Now()
				if err := q.Renew(t.Context(), held); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
		}
		if err := q.Release(t.Context(), held); err != nil {
			t.Error(err)
		}
	})
}

// A node whose clock is ahead of the others does not count, but a node whose clock is behind does.
// If only two clocks are known and they differ, the client's own clock decides.
func TestOnlyNodesWithClockAheadAreQuarantined(t *testing.T) {
	const hour = time.Hour
	for name, tc := range map[string]struct {
		clocks []time.Duration
		away   []int // nodes that can't be reached
		ok     bool
	}{
		"alike":                      {clocks: []time.Duration{0, 0, 0}, away: nil, ok: true},
		"all ahead of ours":          {clocks: []time.Duration{hour, hour, hour}, away: nil, ok: true},
		"a little apart":             {clocks: []time.Duration{0, 20 * time.Millisecond, 0}, away: []int{2}, ok: true},
		"one ahead":                  {clocks: []time.Duration{0, 0, hour}, away: nil, ok: true},
		"one ahead, one away":        {clocks: []time.Duration{0, 0, hour}, away: []int{0}, ok: false},
		"one behind":                 {clocks: []time.Duration{0, 0, -hour}, away: nil, ok: true},
		"one behind, one away":       {clocks: []time.Duration{0, 0, -hour}, away: []int{0}, ok: true},
		"two of five ahead":          {clocks: []time.Duration{hour, hour, 0, 0, 0}, away: nil, ok: true},
		"two of five ahead, one off": {clocks: []time.Duration{hour, hour, 0, 0, 0}, away: []int{4}, ok: false},
		"two of five behind":         {clocks: []time.Duration{-hour, -hour, 0, 0, 0}, away: []int{4}, ok: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, nodes, _ := newQuarantineQuorum(t, len(tc.clocks))
				for i, c := range tc.clocks {
					nodes[i].setErrAndClock(nil, c)
				}
				for _, i := range tc.away {
					nodes[i].unreachable.Store(true)
				}
				held, err := q.Acquire(t.Context(), leaseFor("a"))
				if (err == nil) != tc.ok {
					t.Fatalf("got %v, want success: %v", err, tc.ok)
				}
				var e *quorum.UncountedError
				if err != nil && (!errors.As(err, &e) || e.Reason != quorum.ClockAhead) {
					t.Errorf("got %v, want to be told of a clock", err)
				}
				if err == nil {
					err = q.Release(t.Context(), held)
				} else {
					err = q.Close(t.Context())
				}
				if err != nil {
					t.Error(err)
				}
			})
		})
	}
}
