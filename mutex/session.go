package mutex

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/absent"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/parallel"
)

// Session manages all locks of a process on one backend. Its methods may be called concurrently.
type Session struct {
	backend  backend.Backend
	waiter   backend.Waiter // nil if the backend has none
	observer Observer       // nil if the backend has none
	opts     *settings
	clock    *clock.Clock

	// ownerFor draws the owner of an attempt. The simulation replaces it, so that attempts which begin
	// in the same instant get the same owners in every run.
	ownerFor func(key string) string

	outage     outage
	contention contention
	leaps      leapWatch
	anonymous  atomic.Bool // the backend takes no descriptions of holders

	renewals, releases, descriptions parallel.Queue

	open           context.Context // ends when Close begins
	beginClosing   context.CancelFunc
	background     context.Context // ends when Close can wait no longer
	stopBackground context.CancelFunc

	mu      sync.Mutex
	closed  atomic.Bool // set under mu
	gates   map[string]*gate
	overdue map[string]struct{} // the gates that are shut for a hold that is over
	sizes   map[semaphoreID]*sizeWatch
	work    int           // attempts and releases in progress, for which Close waits
	idle    chan struct{} // made by Close, and closed when there is no work

	// Every Lock and Unlock changes these, so they do not share mu with the gates.
	keepersMu  sync.Mutex
	keepers    map[*keeper]struct{} // of the leases that have not ended
	longestTTL time.Duration        // of all leases so far
}

// NewSession makes a session on b. Bad options are a *backend.InvalidError.
func NewSession(b backend.Backend, o *Options) (*Session, error) {
	if absent.Is(b) {
		return nil, invalid("Backend", "is nil")
	}
	var given Options
	if o != nil {
		given = *o
	}
	opts := newSettings(given, backend.MaxTTLOf(b))
	if opts.err != nil {
		return nil, opts.err
	}
	s := &Session{
		backend: b, opts: opts, clock: clock.New(), longestTTL: opts.TTL,
		gates:   make(map[string]*gate),
		overdue: make(map[string]struct{}),
		sizes:   make(map[semaphoreID]*sizeWatch),
		keepers: make(map[*keeper]struct{}),
	}
	s.ownerFor = func(string) string { return newOwner() }
	s.waiter, _ = backend.As[backend.Waiter](b)
	s.contention.enabled = backend.CanBatch(b)
	s.observer, _ = backend.As[Observer](b)
	s.open, s.beginClosing = context.WithCancel(context.Background())
	s.background, s.stopBackground = context.WithCancel(context.Background())
	return s, nil
}

// Mutex returns the mutex of key. It is cheap, and all mutexes of one key in one session are the
// same mutex. If the key is not valid, Lock returns a *backend.InvalidError.
func (s *Session) Mutex(key string) *Leased { return &Leased{s: s, key: key, opts: s.opts} }
