package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/absent"
	"github.com/distmutex/distmutex/internal/lazy"
)

// Session manages all locks of a process on one backend. Its methods may be
// called at the same time.
type Session struct {
	b      backend.Backend
	waiter backend.Waiter // nil if the backend has none
	obs    Observer       // nil if the backend has none
	o      Options
	meter  *sleepMeter

	maxHoldSet bool // Options.MaxHold is not a default

	outage   outage
	leaps    leapWatch
	renewals bounded[*Hold]
	releases bounded[leftLease]

	descriptions bounded[*Hold]
	anonymous    atomic.Bool // the backend takes no descriptions of holders

	background context.Context // ends when Close can wait no longer
	stop       context.CancelFunc

	mu     sync.Mutex
	closed atomic.Bool // set under mu
	gates  map[string]*gate
	unsure map[*Hold]struct{} // those whose Unlock got no answer
	kept   map[*Hold]struct{} // those that ended, and whose key Options.MinHold keeps locked
	work   int                // attempts and releases under way, for which Close waits
	idle   chan struct{}      // made by Close, closed when work is none
}

// NewSession makes a session of b. Bad options are a *backend.InvalidError.
func NewSession(b backend.Backend, o *Options) (*Session, error) {
	if absent.Is(b) {
		return nil, invalid("Backend", "is nil")
	}
	full, err := o.complete(backend.MaxTTLOf(b))
	if err != nil {
		return nil, err
	}
	s := &Session{b: b, o: full, meter: newSleepMeter(), gates: make(map[string]*gate), unsure: make(map[*Hold]struct{}), kept: make(map[*Hold]struct{})}
	s.maxHoldSet = o != nil && o.MaxHold != 0
	s.waiter, _ = backend.As[backend.Waiter](b)
	s.obs, _ = backend.As[Observer](b)
	s.background, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// Mutex returns the mutex of key. It is cheap, and all mutexes of one key in
// one session are the same mutex. What is wrong with a key is Lock's error.
func (s *Session) Mutex(key string) *Leased { return &Leased{s: s, key: key} }

// Close ends the session. Whoever waits for a lock gets ErrClosed; every hold
// is lost, with the reason Closed, and released. Close waits for that, and for
// the releases still to be done for earlier calls, until the later of ctx's end
// and one second, but for no more than Options.TTL and that second: by then
// every term has ended.
//
// It returns nil if nothing was left undone, and the unknown outcomes
// otherwise: those keys stay locked until their term ends. So do, by design,
// keys that Options.MinHold keeps. It can be called again.
func (s *Session) Close(ctx context.Context) error {
	bound, cancel := outliving(ctx, time.Now(), s.o.TTL+grace)
	defer cancel()

	s.mu.Lock()
	s.closed.Store(true)
	left := maps.Clone(s.unsure)
	maps.Copy(left, s.kept)
	var calls []*lazy.Context
	for _, g := range s.gates {
		g.sendHome()
		if g.calls != nil {
			calls = append(calls, g.calls)
		}
		if h := cmp.Or(g.holder, s.unkeep(g)); h != nil {
			left[h] = struct{}{}
		}
	}
	s.mu.Unlock()
	for _, c := range calls {
		c.Cancel(ErrClosed)
	}

	err := errors.Join(s.closeAll(ctx, bound, left), s.wait(ctx, bound))
	s.stop()
	return err
}

// closeAll closes the holds, many at a time.
func (s *Session) closeAll(ctx, bound context.Context, held map[*Hold]struct{}) error {
	errs := make([]error, len(held))
	var g errgroup.Group
	g.SetLimit(maxCalls)
	for i, h := range slices.Collect(maps.Keys(held)) {
		g.Go(func() error {
			errs[i] = h.close(ctx, bound)
			return nil
		})
	}
	g.Wait()
	return errors.Join(errs...)
}

// wait returns when no work is under way, or bound ends.
func (s *Session) wait(ctx, bound context.Context) error {
	s.mu.Lock()
	work := s.work
	if work > 0 && s.idle == nil {
		s.idle = make(chan struct{})
	}
	idle := s.idle
	s.mu.Unlock()
	if work == 0 {
		return nil
	}
	select {
	case <-idle:
		return nil
	case <-bound.Done():
		return fmt.Errorf("close session: %d calls under way: %w", work, cmp.Or(ctx.Err(), errUnknown))
	}
}

// begin says that work begins, unless the session is closed; end, that it ended.
func (s *Session) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return false
	}
	s.work++
	return true
}

func (s *Session) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.work--; s.work == 0 && s.idle != nil {
		close(s.idle)
		s.idle = nil
	}
}

// register shuts the gate for h, unless the session was closed meanwhile.
func (s *Session) register(h *Hold, byLock bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return false
	}
	h.gate.holder, h.gate.locked, h.gate.calls = h, nil, nil
	if byLock {
		h.gate.locked = h
	}
	s.watchLeaps()
	return true
}

// open opens the gate behind h, unless another Unlock of h has done so. The hold is
// remembered if Unlock can be repeated. h.mu is held.
func (s *Session) open(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.gate != nil && h.gate.holder == h {
		h.gate.next(nil)
	}
	if h.leaseState == unsure {
		s.unsure[h] = struct{}{}
		return
	}
	s.forgetLocked(h)
	if h.leaseState == kept && s.o.MinHold > 0 {
		s.kept[h] = struct{}{}
	}
}

// forget ends the time in which a failed Unlock can be repeated.
func (s *Session) forget(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(h)
}

// forgetKept says that MinHold does not keep the key of h locked any more.
func (s *Session) forgetKept(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.kept, h)
}

func (s *Session) forgetLocked(h *Hold) {
	delete(s.unsure, h)
	g := h.gate
	if g == nil {
		return
	}
	h.gate = nil
	if g.locked == h {
		g.locked = nil
	}
	s.drop(g)
}

// claim takes the hold that an Unlock of key is about, so that only one gets it.
func (s *Session) claim(key string) *Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[key]
	if g == nil || g.locked == nil {
		return nil
	}
	h := g.locked
	g.locked = nil
	return h
}

// unclaim gives it back when the outcome of the Unlock is unknown, unless
// there is another hold or no time left.
func (s *Session) unclaim(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := h.gate; g != nil && g.locked == nil && g.holder == nil {
		g.locked = h
	}
}

func (s *Session) current(key string) *Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.gates[key]; g != nil && g.holder != nil {
		return g.locked
	}
	return nil
}
