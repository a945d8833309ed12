package selftest_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// simStore is a simulated lease server that can crash or pause, and has its own clock. It is
// correct except for its defect.
type simStore struct {
	mu             sync.Mutex
	rows           map[string]simRow
	tombstones     map[string]string    // the key of each owner that was released
	rowLockedUntil map[string]time.Time // row locks that clients hold during a call
	skew           time.Duration
	down           bool
	denies         bool
	resumed        chan struct{} // closed when the pause ends; nil if not paused
	defect         simDefect
}

type simRow struct {
	owner string
	token backend.Token
	began time.Time // measured by the store's clock
	ends  time.Time

	undone string // the last owner that released the key without holding it
}

// simDefect selects the bugs of a simStore or its clients. The zero value has none.
type simDefect struct {
	refusesRepeat      bool // the holder's own Acquire gets ErrHeld
	failsRepeatRelease bool // a Release of a free key returns ErrLost
	ignoresOwner       bool // Renew and Release look only at the key
	expiresOnClockStep bool // a lease ends if the clock steps by more than its term
	pauseStopsExpiry   bool // leases that should expire during a pause of the store don't
	crashLosesLeases   bool
	crashResetsTokens  bool
	crashRevivesLeases bool // released leases come back
	tokensFromOne      bool
	clockTokens        bool // a token is just the clock's reading
	renewRecreates     bool
	noTombstones       bool
	fewTombstones      bool // only a Release that finds no grant leaves a tombstone
	lateTombstones     bool // a key's first Acquire ignores tombstones
	oneTombstone       bool // a Release erases the other tombstones of its key
	briefTombstones    bool // a grant erases the tombstones of its key
	oneUndoTombstone   bool // the owners that never got a key share one tombstone
	waitsForMinority   bool // the store stops answering if a minority of its nodes fails
	healRevivesLeases  bool
	doublesTerms       bool // a grant lasts twice its term, which the contract allows

	maxRowAge time.Duration // a row expires this long after its grant
	clockTick time.Duration // the clock advances in such steps
	session   time.Duration // leases end when a client has been disconnected for this long
	client    func(*simConn) backend.Backend
}

var errDown = errors.New("connection refused")

func (s *simStore) now() time.Time { return time.Now().Add(s.skew).Truncate(s.defect.clockTick) }

// updateRow applies verb to the key's row. It waits out a pause, and fails if the store is down.
func (s *simStore) updateRow(ctx context.Context, op string, l backend.Lease, verb func(e *simRow, now time.Time) error) error {
	if err := l.Validate(); err != nil {
		return err
	}
	for s.waitIfBlocked(ctx, l.Key) {
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now, err := s.now(), ctx.Err()
	if s.down && err == nil {
		err = errDown
	}
	if s.denies && err == nil {
		err = errors.New("permission denied")
	}
	e := s.rows[l.Key]
	if s.defect.maxRowAge > 0 && now.Sub(e.began) > s.defect.maxRowAge {
		e = simRow{}
	}
	if !now.Before(e.ends) || s.defect.expiresOnClockStep && e.began.Sub(now).Abs() > e.ends.Sub(e.began) {
		e.owner = ""
	}
	if err == nil {
		err = verb(&e, now)
	}
	if err != nil {
		return &backend.Error{Op: op, Key: l.Key, Err: err}
	}
	s.rows[l.Key] = e
	return nil
}

// lockRow blocks all calls for a key, as a transaction's row lock does.
func (s *simStore) lockRow(key string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rowLockedUntil[key] = time.Now().Add(d)
}

// waitIfBlocked waits for a pause or a row lock to end, and reports whether it had to wait.
func (s *simStore) waitIfBlocked(ctx context.Context, key string) bool {
	s.mu.Lock()
	asleep, locked := s.resumed, time.Until(s.rowLockedUntil[key])
	s.mu.Unlock()
	if asleep == nil && locked <= 0 || ctx.Err() != nil {
		return false
	}
	var free <-chan time.Time
	if locked > 0 {
		free = time.After(locked)
	}
	select {
	case <-asleep:
	case <-free:
	case <-ctx.Done():
	}
	return true
}

func (s *simStore) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	err := s.updateRow(ctx, "acquire", want, func(e *simRow, now time.Time) error {
		switch {
		case s.tombstones[want.Owner] != "" && !(s.defect.lateTombstones && e.token == 0):
			return backend.ErrHeld
		case e.owner == "":
			next := max(e.token+1, backend.Token(now.UnixMicro()))
			if s.defect.tokensFromOne {
				next = e.token + 1
			}
			if next > backend.MaxToken {
				return errNoToken
			}
			if s.defect.clockTokens {
				next = backend.Token(now.UnixMicro())
			}
			if s.defect.briefTombstones {
				s.eraseTombstones(want.Key)
			}
			*e = simRow{want.Owner, next, now, now, e.undone}
		case e.owner != want.Owner || s.defect.refusesRepeat:
			return backend.ErrHeld
		}
		e.token = max(e.token, want.Token)
		if end := now.Add(want.TTL); end.After(e.ends) {
			e.ends = end
		}
		if s.defect.doublesTerms {
			e.ends = e.ends.Add(want.TTL)
		}
		want.Token = e.token
		return nil
	})
	return want, err
}

func (s *simStore) Renew(ctx context.Context, held backend.Lease) error {
	return s.updateRow(ctx, "renew", held, func(e *simRow, now time.Time) error {
		switch {
		case s.defect.renewRecreates && e.owner == "":
			e.owner = held.Owner
		case e.owner != held.Owner && !s.defect.ignoresOwner:
			return backend.ErrLost
		}
		e.token, e.ends = max(e.token, held.Token), now.Add(held.TTL)
		if s.defect.ignoresOwner {
			e.owner = held.Owner
		}
		return nil
	})
}

func (s *simStore) Release(ctx context.Context, held backend.Lease) error {
	return s.updateRow(ctx, "release", held, func(e *simRow, now time.Time) error {
		if s.defect.oneUndoTombstone && e.owner != held.Owner {
			delete(s.tombstones, e.undone)
			e.undone = held.Owner
		}
		if s.defect.oneTombstone {
			s.eraseTombstones(held.Key)
		}
		if !s.defect.noTombstones && !(s.defect.fewTombstones && e.owner == held.Owner) {
			s.tombstones[held.Owner] = held.Key
		}
		switch {
		case e.owner == held.Owner, s.defect.ignoresOwner:
			e.owner = ""
		case held.Token != 0 && (e.owner != "" || held.Ended(now.Add(-s.skew)) || s.defect.failsRepeatRelease):
			return backend.ErrLost
		}
		return nil
	})
}

func (s *simStore) eraseTombstones(key string) {
	maps.DeleteFunc(s.tombstones, func(_, k string) bool { return k == key })
}

// crash and the methods below implement the harness's faults.

func (s *simStore) crash() (restart func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.down = false
		for key, e := range s.rows {
			if s.defect.crashLosesLeases {
				e.owner = ""
			}
			if s.defect.crashResetsTokens {
				e.token = 0
			}
			s.rows[key] = e
		}
		if s.defect.crashRevivesLeases {
			s.relockAllKeys()
		}
	}
}

// disconnect cuts c off. With the defect session, the present leases end unless c returns in time.
func (s *simStore) disconnect(c *simConn) (reconnect func()) {
	if s.defect.session == 0 {
		return c.Disconnect()
	}
	s.mu.Lock()
	keys := slices.Collect(maps.Keys(s.rows))
	s.mu.Unlock()
	expiry := time.AfterFunc(s.defect.session, func() {
		for _, key := range keys {
			s.delete(key)
		}
	})
	restore := c.Disconnect()
	return func() {
		expiry.Stop()
		restore()
	}
}

func (s *simStore) deny() (allow func()) {
	set := func(denies bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.denies = denies
	}
	set(true)
	return func() { set(false) }
}

// relockAllKeys simulates released leases coming back: it locks every key that was ever granted.
func (s *simStore) relockAllKeys() {
	for key, e := range s.rows {
		e.owner, e.ends = "a ghost", s.now().Add(backend.MaxTTL)
		s.rows[key] = e
	}
}

func (s *simStore) pause() (resume func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	asleep := make(chan struct{})
	s.resumed = asleep
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.resumed = nil
		if s.defect.pauseStopsExpiry {
			for key, e := range s.rows {
				e.ends = e.ends.Add(backend.MaxTTL)
				s.rows[key] = e
			}
		}
		close(asleep)
	}
}

func (s *simStore) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.rows)
}

func (s *simStore) failMinority() (heal func()) {
	if s.defect.waitsForMinority {
		return s.pause()
	}
	before := maps.Clone(s.rows)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.defect.healRevivesLeases {
			maps.Copy(s.rows, before)
		}
	}
}
