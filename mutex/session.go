package mutex

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/absent"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/inflight"
	"github.com/distmutex/distmutex/internal/parallel"
)

// Session manages all locks of a process on one backend. Its methods may be called concurrently.
type Session struct {
	backend  backend.Backend
	stack    *backend.Stack // for the optional calls
	waiter   backend.Waiter // nil if the backend has none
	observer Observer       // nil if the backend has none
	opts     *settings
	clock    *clock.Clock

	// ownerFor draws the owner of an attempt. The simulation replaces it, so that attempts which begin
	// in the same instant get the same owners in every run.
	ownerFor func(key string) string

	gates      gateTable
	outage     outage
	contention contention
	runs       readRuns
	async      asyncReleases
	leaps      leapWatch
	sizes      sizeWatches
	anonymous  atomic.Bool // the backend takes no descriptions of holders
	unparked   atomic.Bool // Report knows that a MinHold depends on renewals

	renewals, releases, descriptions parallel.Queue
	repairs                          parallel.Queue // repeats parks, so that no number of them delays a renewal

	work           inflight.Counter // attempts and releases in progress, for which Close waits
	open           context.Context  // ends when Close begins
	beginClosing   context.CancelFunc
	background     context.Context // ends when Close can wait no longer
	stopBackground context.CancelFunc

	keepersMu  sync.Mutex
	keepers    map[*keeper]struct{} // of the leases that have not ended
	longestTTL time.Duration        // of all leases so far
}

// maxRepairs bounds the parks that are repeated at a time. It leaves most of a backend's capacity to
// other calls.
const maxRepairs = 32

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
	s := &Session{backend: b, opts: opts, clock: clock.New(), keepers: make(map[*keeper]struct{}), longestTTL: opts.TTL}
	s.gates = gateTable{clock: s.clock, closed: s.closed, byKey: make(map[string]*gate), overdue: make(map[string]struct{})}
	s.leaps = leapWatch{gates: &s.gates, every: max(leapCheck, opts.TTL/40)}
	s.repairs.Max = maxRepairs
	s.sizes.byID = make(map[semaphoreID]*sizeWatch)
	s.runs.byKey = make(map[string]readRun)
	s.ownerFor = func(string) string { return newOwner() }
	if opts.AsyncUnlock {
		s.async.byKey = make(map[string]*keeper)
		s.backend = backend.NewLayer(backend.Hooks{Around: s.async.around})(b)
	}
	s.stack = backend.Resolve(s.backend)
	s.waiter, s.contention.enabled = s.stack.Waiter(), s.stack.MayWaitFirst()
	s.observer, _ = backend.As[Observer](b)
	s.open, s.beginClosing = context.WithCancel(context.Background())
	s.background, s.stopBackground = context.WithCancel(context.Background())
	return s, nil
}

// Mutex returns the mutex of key. It is cheap, and all mutexes of one key in one session are the
// same mutex. If the key is not valid, Lock returns a *backend.InvalidError.
func (s *Session) Mutex(key string) *Leased { return &Leased{s: s, key: key, opts: s.opts} }

// closePatience is the longest time for which Close waits for the end of a MinHold.
const closePatience = 10 * time.Second

// Close ends the session. Callers that wait for a lock get ErrClosed. Every hold is lost, with the
// reason Closed, and released. Close waits for that, and for the releases that earlier calls have
// left, until ctx has ended and one second has passed. It waits no longer than the longest TTL and
// that second, since every term has ended by then.
//
// It returns nil if nothing was left undone, and otherwise the unknown outcomes: those keys stay
// locked until their term ends. A key that MinHold keeps stays locked for the rest of MinHold, or for
// the backend's largest term if the backend can't park. If MinHold ends before the lease's term,
// within ten seconds and before ctx, Close waits for it and releases the key. Otherwise the key stays
// locked for the rest of that term. Close can be called again.
func (s *Session) Close(ctx context.Context) error {
	defer s.stopBackground()
	begun := time.Now()
	s.work.Close()
	calls := s.gates.close()
	s.keepersMu.Lock()
	keepers, longestTTL := slices.Collect(maps.Keys(s.keepers)), s.longestTTL
	s.keepersMu.Unlock()
	s.beginClosing()
	for _, c := range calls {
		c.Cancel(ErrClosed)
	}

	bound, stop := withUnlockTimeout(ctx, begun, begun.Add(longestTTL+unlockTimeout))
	defer bound.Cancel(nil)
	defer stop()
	err := closeAll(ctx, bound, keepers, min(closePatience, longestTTL))
	if n := s.work.Wait(bound); n > 0 {
		err = summarize([]error{err, fmt.Errorf("close session: %d calls under way: %w", n, cmp.Or(ctx.Err(), errUnknown))})
	}
	return err
}

// closeAll closes the keepers. Those that wait for the end of MinHold are closed again then, apart
// from the rest, so that neither kind holds up the other.
func closeAll(ctx, bound context.Context, keepers []*keeper, mayWait time.Duration) error {
	if deadline, ok := ctx.Deadline(); ok {
		mayWait = min(mayWait, time.Until(deadline))
	}
	var waiting sync.WaitGroup
	var due parallel.Queue
	errs := make([]error, len(keepers))
	parallel.Each(bound, len(keepers), func(first context.Context, i int) {
		var again time.Time
		if again, errs[i] = keepers[i].close(ctx, first, mayWait); again.IsZero() {
			return
		}
		waiting.Add(1)
		wait, cancel := context.WithDeadline(ctx, again)
		context.AfterFunc(wait, func() {
			cancel()
			due.Start(func() {
				defer waiting.Done()
				_, errs[i] = keepers[i].close(ctx, bound, 0)
			})
		})
	})
	waiting.Wait()
	return summarize(errs)
}

func (s *Session) closed() bool { return s.work.Closed() }
