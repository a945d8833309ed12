// Package redsync has the API of github.com/go-redsync/redsync/v4 (4.18), so that a program moves to
// distmutex by changing its imports.
//
// With [New] it stores what the original stores, so old and new processes share their locks. Waiters
// are woken by a release (with go-redis 9, except on a cluster), calls don't wait for a dead server, and
// Unlock works with a context that has ended.
//
// [On] and [Renewing] put the same calls on a session, with any store.
//
// doc/migrating.md lists what differs from the original.
package redsync

// A Mutex (mutex.go) passes its calls to a store: servers.go or session.go. On servers, claim.go says
// what each is sent, and round.go how long a call waits for their answers.

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/adapters/redsync/redis"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// Redsync makes mutexes. It is safe for concurrent use, and needs no closing. The zero value has no servers.
type Redsync struct{ store store }

// store is the place where locks are kept.
type store interface {
	// lock makes up to tries tries, of which there is at least one. It returns the hold, and the
	// value of the try that won, which may differ from the given one.
	lock(ctx context.Context, s *settings, value string, tries int) (hold, string, error)

	// adopt returns the hold of a mutex that has not locked. Only WithValue gives it a value.
	adopt(value string) hold
}

// hold is the result of one Lock. Its methods answer as those of Mutex do.
type hold interface {
	unlock(ctx context.Context, s *settings) (bool, error)
	extend(ctx context.Context, s *settings) (bool, error)
	valid(ctx context.Context, s *settings) (bool, error)
	context(ctx context.Context, s *settings) (context.Context, context.CancelFunc)
	until() time.Time
	token(s *settings) backend.Token
}

// New keeps each lock on a majority of independent servers, or on the only one. It sends nothing.
// Keep the result: it remembers which servers don't answer.
//
// As with the original, there are no fencing tokens, and a server that has lost its data counts at once.
func New(pools ...redis.Pool) *Redsync { return &Redsync{newServerStore(pools)} }

// On keeps the locks in a session, and so gives them its store, tokens, order and telemetry. A lock
// still ends with its expiry, unless it is extended. It also ends when the session is closed. An expiry
// beyond the store's longest term is made up of renewals, so it does not outlast an outage of that length.
//
// The store does not know a lock's Value, so a mutex that has only [WithValue] fails with
// errors.ErrUnsupported. The session's options replace those for drift and time-outs.
func On(s *mutex.Session) *Redsync { return &Redsync{&sessionStore{expiring.Source{Session: s}}} }

// Renewing is [On] for locks that need no Extend. They last until Unlock or the session's MaxHold.
// The expiry sets the store's term as with On, so a crashed holder blocks others for that long.
func Renewing(s *mutex.Session) *Redsync {
	return &Redsync{&sessionStore{expiring.Source{Session: s, Renew: true}}}
}

// NewMutex returns a mutex for the key name. It sends nothing.
func (r *Redsync) NewMutex(name string, options ...Option) *Mutex {
	m := &Mutex{store: r.store, settings: settings{
		key:          strings.Clone(name),
		expiry:       8 * time.Second,
		tries:        32,
		pause:        func(int) time.Duration { return 50*time.Millisecond + rand.N(200*time.Millisecond) },
		driftShare:   0.01,
		timeoutShare: 0.05,
	}}
	if m.store == nil {
		m.store = newServerStore(nil)
	}
	for _, option := range options {
		option.Apply(m)
	}
	return m
}
