package mutex

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/absent"
)

// Session manages all locks of a process on one backend. Its methods may be
// called at the same time.
type Session struct {
	backend  backend.Backend
	waiter   backend.Waiter // nil if the backend has none
	observer Observer       // nil if the backend has none
	opts     Options
	clock    *sessionClock

	maxHoldSet bool // Options.MaxHold is not a default

	outage   outage
	leaps    leapWatch
	renewals workQueue[*Hold]
	releases workQueue[orphan]

	descriptions workQueue[*Hold]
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
	s := &Session{backend: b, opts: full, clock: newSessionClock(), gates: make(map[string]*gate), unsure: make(map[*Hold]struct{}), kept: make(map[*Hold]struct{})}
	s.maxHoldSet = o != nil && o.MaxHold != 0
	s.waiter, _ = backend.As[backend.Waiter](b)
	s.observer, _ = backend.As[Observer](b)
	s.background, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// Mutex returns the mutex of key. It is cheap, and all mutexes of one key in
// one session are the same mutex. What is wrong with a key is Lock's error.
func (s *Session) Mutex(key string) *Leased { return &Leased{s: s, key: key} }

// register shuts the gate for h, unless the session was closed meanwhile.
func (s *Session) register(h *Hold, byLock bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return false
	}
	h.gate.holder, h.gate.locked, h.gate.backendCtx = h, nil, nil
	if byLock {
		h.gate.locked = h
	}
	s.watchLeaps()
	return true
}

// openGate opens the gate behind h, unless another Unlock of h has done so. The hold is
// remembered if Unlock can be repeated. h.mu is held.
func (s *Session) openGate(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.gate != nil && h.gate.holder == h {
		h.gate.admitNext(nil)
	}
	if h.leaseState == unsure {
		s.unsure[h] = struct{}{}
		return
	}
	s.forgetLocked(h)
	if h.leaseState == kept && s.opts.MinHold > 0 {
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
	s.unrefGate(g)
}

// takeCurrent returns the hold that Leased.Unlock ends. Of concurrent calls only one gets it.
func (s *Session) takeCurrent(key string) *Hold {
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

// restoreCurrent undoes takeCurrent after an Unlock with an unknown outcome, so that it can be
// repeated: unless the key was locked again, or the lease has ended.
func (s *Session) restoreCurrent(h *Hold) {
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
