package sqldb

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend/cas"
)

const (
	// testNotificationTimeout is how long a new listener has to receive its test notification.
	testNotificationTimeout = 5 * time.Second

	// listenRetryPause is the pause before a listener that has failed is replaced.
	listenRetryPause = 5 * time.Second

	noNotificationsRetryPause = 5 * time.Minute
)

var (
	errNotListening    = errors.New("no listener is ready")
	errListenEnded     = errors.New("the ListenFunc returned")
	errNoNotifications = errors.New("notifications do not arrive, so waiters poll; connect Options.Listen directly to the primary, not through a pooler")
)

// listeningStore is a store whose waiters PostgreSQL wakes. One listener serves all of them.
type listeningStore struct {
	entryStore
	listen ListenFunc

	mu         sync.Mutex
	stop       context.CancelFunc // stops the listener; nil if none runs
	ready      bool               // the listener has heard its test notification
	generation int                // the pool's generation when the listener started
	retryAt    time.Time
	waiters    map[string]chan struct{}

	// recentNotifications is a ring buffer of the last notifications that found no waiter. It is
	// needed because a waiter may be notified between its read and its call of Watch.
	recentNotifications [256]string
	nextRecentIndex     int
}

var _ cas.Watcher = (*listeningStore)(nil)

func newListeningStore(s *store, listen ListenFunc) *listeningStore {
	return &listeningStore{entryStore: entryStore{s, &serverSurvey{}}, listen: listen, waiters: make(map[string]chan struct{})}
}

func (l *listeningStore) Watch(ctx context.Context, _, _, waiter string) error {
	woken, err := l.subscribe(waiter)
	if woken == nil {
		return err
	}
	select {
	case <-woken:
		return nil
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiters[waiter] == woken {
		delete(l.waiters, waiter)
	}
	return ctx.Err()
}

// subscribe returns a channel that is closed when the waiter is notified. If the waiter has already
// been notified, it returns a nil channel and no error.
func (l *listeningStore) subscribe(waiter string) (chan struct{}, error) {
	generation, _ := l.pool.currentGeneration()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stop == nil && !l.pool.running.Closed() && !time.Now().Before(l.retryAt) {
		ctx, stop := context.WithCancel(context.Background())
		l.stop = stop
		l.generation = generation
		l.pool.running.Go(func() { l.run(ctx, stop) })
	}
	// The pool has discarded its connections as stale since the listener started. Stop the
	// listener, whose connection is probably stale too.
	if l.stop != nil && generation > l.generation {
		l.stop()
		l.ready = false
	}
	if !l.ready {
		return nil, errNotListening
	}
	if i := slices.Index(l.recentNotifications[:], waiter); i >= 0 {
		l.recentNotifications[i] = ""
		return nil, nil
	}
	l.waiters[waiter] = make(chan struct{})
	return l.waiters[waiter], nil
}

// run runs one listener until it fails or is stopped.
func (l *listeningStore) run(ctx context.Context, stop context.CancelFunc) {
	test := rand.Text()
	heard := make(chan struct{})
	hear := sync.OnceFunc(func() { close(heard) })
	verifier, ctx := errgroup.WithContext(ctx) // its error stops the listener
	verifier.Go(func() error { return l.verifyListener(ctx, test, heard) })
	err := l.listen(ctx, notifyChannel, func(payload string) {
		if payload == test {
			hear()
		} else {
			l.wake(payload)
		}
	})
	stopped := ctx.Err() != nil
	stop()
	if unverified := verifier.Wait(); unverified != nil || stopped {
		err = unverified
	} else {
		err = cmp.Or(err, errListenEnded)
	}

	l.mu.Lock()
	l.stop = nil
	l.ready = false
	l.retryAt = time.Now().Add(listenRetryPause)
	if err == errNoNotifications {
		l.retryAt = time.Now().Add(noNotificationsRetryPause)
	}
	for _, woken := range l.waiters {
		close(woken) // the waiter polls from now on
	}
	clear(l.waiters)
	l.mu.Unlock()
	if err != nil && !l.pool.running.Closed() {
		l.pool.report("listen", withoutPassword(err))
	}
}

// verifyListener sends a test notification until the listener hears it, and then marks the listener
// ready. It returns nil if ctx ends first.
func (l *listeningStore) verifyListener(ctx context.Context, test string, heard <-chan struct{}) error {
	limited, cancel := context.WithTimeout(ctx, testNotificationTimeout)
	defer cancel()
	for pause := 10 * time.Millisecond; ; pause *= 2 {
		_, err := l.execOnTable(limited, "", "SELECT pg_notify('"+notifyChannel+"', ?)", []any{test})
		if err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-heard:
			l.mu.Lock()
			defer l.mu.Unlock()
			l.ready = true
			return nil
		case <-limited.Done():
			if ctx.Err() != nil {
				return nil
			}
			return errNoNotifications
		case <-time.After(pause):
		}
	}
}

func (l *listeningStore) wake(waiter string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if woken, ok := l.waiters[waiter]; ok {
		close(woken)
		delete(l.waiters, waiter)
		return
	}
	l.recentNotifications[l.nextRecentIndex] = waiter
	l.nextRecentIndex = (l.nextRecentIndex + 1) % len(l.recentNotifications)
}

// Close ends the listener, and then closes the store.
func (l *listeningStore) Close(ctx context.Context) error {
	l.pool.running.Close() // first, so that no new listener starts
	l.mu.Lock()
	if l.stop != nil {
		l.stop()
	}
	l.mu.Unlock()
	return l.store.Close(ctx)
}
