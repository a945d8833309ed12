package selftest_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// twoStepFlaw selects the bugs of a twoStepBackend. The zero value has none.
type twoStepFlaw struct {
	releaseSkipsWrite   bool // Release skips its write if the record does not have its owner
	blindRenew          bool // Renew writes without checking the version
	errHeldOnLostWrite  bool // an unanswered write is reported as ErrHeld
	recomputesTimeLeft  bool // the time left is computed after the reply, and written back
	dropsErrUnavailable bool // errors lose ErrUnavailable

	// The contract allows these variations.
	observedExpiry bool          // a term counts from when the client first saw it
	poll           time.Duration // if not zero, Wait polls at this interval
}

// versionedStore is a store with a conditional write.
type versionedStore struct {
	mu   sync.Mutex
	rows map[string]versionedRow
}

type versionedRow struct {
	version int
	owner   string
	token   backend.Token
	stamp   int // changes with each term
	ttl     time.Duration
	ends    time.Time
}

// twoStepBackend is a client of a versionedStore. Each of its verbs is a read and then a write.
type twoStepBackend struct {
	*simConn // used only to simulate the network
	records  *versionedStore
	flaw     twoStepFlaw

	mu        sync.Mutex
	firstSeen map[termID]time.Time
}

type termID struct {
	key   string
	stamp int
}

// twoStepHarness returns the harness of a twoStepBackend, with the faults of the network.
func twoStepHarness(f twoStepFlaw) suite.Harness {
	client := func(t testing.TB, r *versionedStore) backend.Backend {
		b := &twoStepBackend{simConn: connectSim(t, new(simStore)).(*simConn), records: r, flaw: f, firstSeen: make(map[termID]time.Time)}
		if f.poll > 0 {
			return pollingTwoStep{b}
		}
		return b
	}
	h := simHarness(simDefect{})
	h.New = func(t testing.TB) backend.Backend {
		return client(t, &versionedStore{rows: make(map[string]versionedRow)})
	}
	h.Peer = func(t testing.TB, b backend.Backend) backend.Backend {
		return client(t, b.(interface{ store() *versionedStore }).store())
	}
	h.Faults.Pause, h.Faults.Minority, h.Faults.Crash, h.Faults.Forget, h.Faults.MoveClock = nil, nil, nil, nil, nil
	h.Faults.Deny = nil
	return h
}

func (b *twoStepBackend) store() *versionedStore { return b.records }

var errConflict = errors.New("the version has changed")

// updateRecord reads the record, applies step, and writes the result, retrying after a conflict.
// step gets the store's time of the read, and reports whether to write.
func (b *twoStepBackend) updateRecord(ctx context.Context, op string, l backend.Lease, step func(r *versionedRow, read time.Time) (write bool, answer error)) error {
	for {
		got, read := new(versionedRow), new(time.Time)
		err := b.Send(ctx, op, l, func() error {
			b.records.mu.Lock()
			defer b.records.mu.Unlock()
			*got, *read = b.records.rows[l.Key], time.Now()
			return nil
		})
		if err != nil {
			return b.maybeDropErrUnavailable(err)
		}
		r := *got
		if b.isExpired(l.Key, r, *read) {
			r.owner, r.ends = "", time.Time{}
		}
		write, answer := step(&r, *read)
		if write {
			err = b.Send(ctx, op, l, func() error { return b.records.swap(l.Key, r, op == "renew" && b.flaw.blindRenew) })
		}
		switch {
		case err == nil:
			b.isExpired(l.Key, r, *read) // only to record when this client first saw the new term
			return backend.WrapError(ctx, op, l.Key, "", answer)
		case b.flaw.errHeldOnLostWrite && op == "acquire":
			return backend.ErrHeld
		case err != errConflict:
			return b.maybeDropErrUnavailable(err)
		}
	}
}

func (s *versionedStore) swap(key string, r versionedRow, blind bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.rows[key].version
	if r.version != now && !blind {
		return errConflict
	}
	r.version = now + 1
	s.rows[key] = r
	return nil
}

func (b *twoStepBackend) maybeDropErrUnavailable(err error) error {
	if b.flaw.dropsErrUnavailable && errors.Is(err, backend.ErrUnavailable) {
		return errors.New("connection refused")
	}
	return err
}

// isExpired reports whether the term of a record has ended.
func (b *twoStepBackend) isExpired(key string, r versionedRow, read time.Time) bool {
	if !b.flaw.observedExpiry {
		return !read.Before(r.ends)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	s := termID{key, r.stamp}
	if b.firstSeen[s].IsZero() {
		b.firstSeen[s] = time.Now()
	}
	return time.Since(b.firstSeen[s]) >= r.ttl
}

// extend keeps the record locked for at least d.
func (b *twoStepBackend) extend(r *versionedRow, read time.Time, d time.Duration) {
	r.stamp, r.ttl = r.version+1, max(d, r.ends.Sub(read))
	if b.flaw.recomputesTimeLeft {
		r.ttl = max(d, time.Until(r.ends))
	}
	r.ends = read.Add(r.ttl)
}

func (b *twoStepBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got := want
	err := b.updateRecord(ctx, "acquire", want, func(r *versionedRow, read time.Time) (bool, error) {
		switch r.owner {
		case "":
			r.owner = want.Owner
			if r.token == backend.MaxToken {
				return false, errNoToken
			}
			r.token++
		case want.Owner:
		default:
			return false, backend.ErrHeld
		}
		r.token = max(r.token, want.Token)
		got.Token = r.token
		b.extend(r, read, want.TTL)
		return true, nil
	})
	if err != nil {
		return backend.Lease{}, err
	}
	return got, nil
}

func (b *twoStepBackend) Renew(ctx context.Context, held backend.Lease) error {
	return b.extendIfOwner(ctx, "renew", held, held.TTL)
}

func (b *twoStepBackend) extendIfOwner(ctx context.Context, op string, held backend.Lease, d time.Duration) error {
	return b.updateRecord(ctx, op, held, func(r *versionedRow, read time.Time) (bool, error) {
		if r.owner != held.Owner {
			return false, backend.ErrLost
		}
		r.token = max(r.token, held.Token)
		b.extend(r, read, d)
		return true, nil
	})
}

func (b *twoStepBackend) Park(ctx context.Context, held backend.Lease, d time.Duration, _ backend.Holder) error {
	if err := backend.ValidatePark(held, d); err != nil {
		return err
	}
	return b.extendIfOwner(ctx, "park", held, d)
}

// Release writes even if there is nothing to free: the new version fails the owner's late writes.
func (b *twoStepBackend) Release(ctx context.Context, held backend.Lease) error {
	return b.updateRecord(ctx, "release", held, func(r *versionedRow, _ time.Time) (bool, error) {
		if r.owner != held.Owner {
			return !b.flaw.releaseSkipsWrite, backend.ReleaseAnswer(held, r.owner != "")
		}
		r.owner, r.ends = "", time.Time{}
		return true, nil
	})
}

// pollingTwoStep is a twoStepBackend whose Wait only polls.
type pollingTwoStep struct{ *twoStepBackend }

func (p pollingTwoStep) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	for {
		want.Start = time.Now()
		if got, err := p.Acquire(ctx, want); !errors.Is(err, backend.ErrHeld) {
			return got, err
		}
		time.Sleep(p.flaw.poll)
	}
}

var twoStepFaults = []plantedFault{
	{fault: "no protection against a late write", id: "late/every-request", flaw: &twoStepFlaw{releaseSkipsWrite: true}},
	{fault: "a Renew whose write has no condition", id: "late/every-request", flaw: &twoStepFlaw{blindRenew: true}},
	{fault: "a write without an answer taken for contention", id: "lost/every-request", flaw: &twoStepFlaw{errHeldOnLostWrite: true}},
	{fault: "a rest of the term that lacks the time of the reply", id: "slow/repeat", flaw: &twoStepFlaw{recomputesTimeLeft: true}},
	{fault: "a rest of the park that lacks the time of the reply", id: "slow/park", flaw: &twoStepFlaw{recomputesTimeLeft: true}},
	{fault: "errors without ErrUnavailable", id: "lost/unavailable", flaw: &twoStepFlaw{dropsErrUnavailable: true}},
}

func TestCorrectReadThenWriteBackendPasses(t *testing.T) {
	if !effort.IsLong() { // run only the cases that detect its flaws
		for _, p := range twoStepFaults {
			if r := recordCase(t, twoStepHarness(twoStepFlaw{}), p.id); r.failed || r.skipped {
				t.Errorf("case %s:\n%s", p.id, r)
			}
		}
		return
	}
	suite.Run(t, twoStepHarness(twoStepFlaw{}))
}

// Without the faults DelayAfter and Disconnect, a case must fail only if it can prove a bug.
func TestHarnessWithBasicFaultsFailsOnlyForABreach(t *testing.T) {
	for _, c := range []struct {
		flaw     twoStepFlaw
		id, says string
		fails    bool
	}{
		{flaw: twoStepFlaw{releaseSkipsWrite: true}, id: "late/every-request", says: "request 2 of an Acquire", fails: true},
		{flaw: twoStepFlaw{}, id: "late/every-request", says: "not checked: set Faults.DelayAfter", fails: false},
		{flaw: twoStepFlaw{dropsErrUnavailable: true}, id: "lost/unavailable", says: "Lock gives up at the first failed call", fails: false},
	} {
		h := twoStepHarness(c.flaw)
		h.Faults.LoseReplyAfter, h.Faults.DelayAfter, h.Faults.Slow, h.Faults.Disconnect = nil, nil, nil, nil
		if r := recordCase(t, h, c.id); r.failed != c.fails || !strings.Contains(r.String(), c.says) {
			t.Errorf("case %s with %+v: want failed = %v and %q\n%s", c.id, c.flaw, c.fails, c.says, r)
		}
	}
}

func TestObservedExpiryPassesOnlyIfTheHarnessSaysSo(t *testing.T) {
	h := twoStepHarness(twoStepFlaw{observedExpiry: true, poll: 20 * time.Millisecond})
	if r := recordCase(t, h, "renew/after-another"); !r.failed {
		t.Errorf("without ObservedExpiry the case passes\n%s", r)
	}
	h.ObservedExpiry = true
	ids := suite.IDs()
	if !effort.IsLong() {
		ids = []string{"renew/after-another", "term/again", "late/renew", "crash/client", "release/after-expiry"}
	}
	// Also try a TTL of 4 s, which is longer than the suite waits for a key to become free.
	for _, term := range []time.Duration{0, 4 * time.Second} {
		h.Term = term
		for _, id := range ids {
			if r := recordCase(t, h, id); r.failed {
				t.Errorf("case %s with terms of %v:\n%s", id, term, r)
			}
		}
	}
}

func TestFrequentPollsAreNotCreditedAsWaking(t *testing.T) {
	counted := twoStepHarness(twoStepFlaw{poll: 8 * time.Millisecond})
	counted.Wakes = true
	uncounted := twoStepHarness(twoStepFlaw{poll: 8 * time.Millisecond})
	uncounted.Faults.CutOff = nil
	for says, h := range map[string]suite.Harness{
		"its polls alone explain":    counted,
		"frequent polls may explain": uncounted,
		"not offered":                twoStepHarness(twoStepFlaw{poll: 8 * time.Millisecond}),
	} {
		if r := recordCase(t, h, "wait/woken"); r.failed || !r.skipped || !strings.Contains(r.String(), says) {
			t.Errorf("want the case skipped with %q\n%s", says, r)
		}
	}
}
