package selftest_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// simStore is a server of leases that crashes, is paused, and has a clock of its
// own. It is sound but for what defect makes of it.
type simStore struct {
	mu             sync.Mutex
	rows           map[string]simRow
	tombstones     map[string]bool      // the owners that were released
	rowLockedUntil map[string]time.Time // until when a client keeps a key to itself, in the middle of a verb
	skew           time.Duration
	down           bool
	denies         bool
	resumed        chan struct{} // closed when it goes on; nil: it does not pause
	defect         simDefect
}

type simRow struct {
	owner string
	token backend.Token
	began time.Time // by the store's clock
	ends  time.Time
}

// simDefect is how a store, or a client of it, is not as it should be.
type simDefect struct {
	refusesRepeat      bool // an owner's own value counts as another's
	freeIsLost         bool // a Release of a free key is a loss
	ignoresOwner       bool // renews and deletes by name
	expiresOnClockStep bool // a term ends when the clock is off by more than it
	pauseStopsExpiry   bool // terms that end while it is paused do not
	crashLosesLeases   bool
	crashResetsTokens  bool // tokens
	crashRevivesLeases bool // what was released
	tokensFromOne      bool // tokens
	clockTokens        bool // tokens are the clock
	renewRecreates     bool
	noTombstones       bool
	fewTombstones      bool // only where nothing of the owner was there
	lateTombstones     bool // looked at for a key that was held before
	waitsForMinority   bool // a sick minority stops it
	healRevivesLeases  bool

	rowLife time.Duration // a row expires this long after its grant
	client  func(*simConn) backend.Backend
}

var errDown = errors.New("connection refused")

func (s *simStore) now() time.Time { return time.Now().Add(s.skew) }

// change makes one change to a row. A store that is down or asleep makes none.
func (s *simStore) change(ctx context.Context, op string, l backend.Lease, verb func(e *simRow, now time.Time) error) error {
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
	if s.defect.rowLife > 0 && now.Sub(e.began) > s.defect.rowLife {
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

// lockRow keeps a key from all others, as a transaction does with a row.
func (s *simStore) lockRow(key string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rowLockedUntil[key] = time.Now().Add(d)
}

// waitIfBlocked says true when it has waited for a store that was paused, or for a key.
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
	err := s.change(ctx, "acquire", want, func(e *simRow, now time.Time) error {
		switch {
		case s.tombstones[want.Owner] && !(s.defect.lateTombstones && e.token == 0):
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
			*e = simRow{want.Owner, next, now, now}
		case e.owner != want.Owner || s.defect.refusesRepeat:
			return backend.ErrHeld
		}
		e.token = max(e.token, want.Token)
		if end := now.Add(want.TTL); end.After(e.ends) {
			e.ends = end
		}
		want.Token = e.token
		return nil
	})
	return want, err
}

func (s *simStore) Renew(ctx context.Context, held backend.Lease) error {
	return s.change(ctx, "renew", held, func(e *simRow, now time.Time) error {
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
	return s.change(ctx, "release", held, func(e *simRow, now time.Time) error {
		if !s.defect.noTombstones && !(s.defect.fewTombstones && e.owner == held.Owner) {
			s.tombstones[held.Owner] = true
		}
		switch {
		case e.owner == held.Owner, s.defect.ignoresOwner:
			e.owner = ""
		case held.Token != 0 && (e.owner != "" || held.Ended(now.Add(-s.skew)) || s.defect.freeIsLost):
			return backend.ErrLost
		}
		return nil
	})
}

// crash, sleep and the like are what the harness does.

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
			s.reviveLeases()
		}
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

// reviveLeases gives every lease that was ever granted last its owner again.
func (s *simStore) reviveLeases() {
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
	time.Sleep(time.Millisecond) // by which the floor of its tokens moves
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
