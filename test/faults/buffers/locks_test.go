package buffers

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// caller imitates a request handler that takes locks through a session, and passes strings that
// point into the request's buffers.
type caller struct {
	request
	t     *testing.T
	ctx   context.Context
	store backend.Backend
	s     *mutex.Session
}

func newCaller(t *testing.T) *caller {
	c := &caller{t: t, ctx: t.Context(), store: memory.New(nil)}
	c.s = c.newSession(c.store, nil)
	return c
}

func (c *caller) newSession(b backend.Backend, o *mutex.Options) *mutex.Session {
	s, err := mutex.NewSession(b, o)
	must(c.t, err)
	c.t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

func (c *caller) options() mutex.LockOptions { return mutex.LockOptions{Label: c.lendString(label)} }

// unlockFunc unlocks what a test case has locked.
type unlockFunc func(context.Context) error

func (c *caller) mustLock(m mutex.Mutex) unlockFunc {
	must(c.t, m.Lock(c.ctx))
	return m.Unlock
}

func (c *caller) mustHold(h interface{ Unlock(context.Context) error }, err error) unlockFunc {
	must(c.t, err)
	return h.Unlock
}

func (c *caller) lockRedsync(m *redsync.Mutex) unlockFunc {
	must(c.t, m.Lock())
	return func(ctx context.Context) error {
		_, err := m.UnlockContext(ctx)
		return err
	}
}

func (c *caller) mustObtain(l *redislock.Lock, err error) unlockFunc {
	must(c.t, err)
	return l.Release
}

// lockCases lists each call that takes a key or a label for a lock of a session. Adapters that take
// a mutex and no string are left out.
var lockCases = []struct {
	name   string
	locked []string // the keys in the store
	label  string
	lock   func(c *caller) unlockFunc
}{
	{"NewSession", []string{key}, label, func(c *caller) unlockFunc {
		return c.mustLock(c.newSession(c.store, &mutex.Options{Label: c.lendString(label)}).Mutex(key))
	}},
	{"New", []string{key}, label, func(c *caller) unlockFunc {
		m, err := mutex.New(c.store, c.lendString(key), &mutex.Options{Label: c.lendString(label)})
		must(c.t, err)
		return c.mustLock(m)
	}},
	{"Mutex", []string{key}, label, func(c *caller) unlockFunc {
		return c.mustLock(c.s.Mutex(c.lendString(key)).With(c.options()))
	}},
	{"WithDefaults", []string{key}, label, func(c *caller) unlockFunc {
		return c.mustLock(c.s.Mutex(key).WithDefaults(c.options()))
	}},
	{"ForLeader", []string{key}, label, func(c *caller) unlockFunc {
		return c.mustHold(c.s.Mutex(c.lendString(key)).With(c.options()).ForLeader().Hold(c.ctx))
	}},
	{"RWMutex", []string{key}, label, func(c *caller) unlockFunc {
		return c.mustLock(c.s.RWMutex(c.lendString(key)).With(c.options()))
	}},
	{"reader", []string{key}, "", func(c *caller) unlockFunc {
		return c.mustHold(c.s.RWMutex(c.lendString(key)).WithDefaults(c.options()).RHold(c.ctx))
	}},
	{"All", []string{key, "order-2"}, label, func(c *caller) unlockFunc {
		return c.mustHold(c.s.All(c.lendStrings("order-2", key, key)...).With(c.options()).Hold(c.ctx))
	}},
	{"Semaphore", []string{key + "#0"}, label, func(c *caller) unlockFunc {
		return c.mustHold(c.s.Semaphore(c.lendString(key), 1).With(c.options()).Acquire(c.ctx, 1))
	}},
	{"Import", []string{key}, "", func(c *caller) unlockFunc {
		h, err := c.newSession(c.store, nil).Mutex(key).Hold(c.ctx)
		must(c.t, err)
		credential, _, err := h.Export(c.ctx, time.Minute)
		must(c.t, err)
		return c.mustHold(c.s.Import(c.ctx, mutex.Credential(c.lendString(string(credential)))))
	}},
	{"Prefix", []string{"shop/" + key}, "", func(c *caller) unlockFunc {
		return c.mustLock(c.newSession(backend.Wrap(c.store, backend.Prefix(c.lendString("shop/"))), nil).Mutex(key))
	}},
	{"certmagiclock.Lock", []string{key}, label, func(c *caller) unlockFunc {
		l := certmagiclock.New(c.s).With(c.options())
		must(c.t, l.Lock(c.ctx, c.lendString(key)))
		must(c.t, l.RenewLockLease(c.ctx, c.lendString(key), time.Minute))
		return func(ctx context.Context) error { return l.Unlock(ctx, key) }
	}},
	{"certmagiclock.TryLock", []string{key}, "", func(c *caller) unlockFunc {
		l := certmagiclock.New(c.s)
		_, err := l.TryLock(c.ctx, c.lendString(key))
		must(c.t, err)
		return func(ctx context.Context) error { return l.Unlock(ctx, key) }
	}},
	{"gocronlock", []string{key}, label, func(c *caller) unlockFunc {
		l := gocronlock.NewLocker[gocronlock.Lock](c.s).With(c.options()).With(mutex.LockOptions{MinHold: time.Millisecond})
		c.t.Cleanup(func() { runtime.KeepAlive(l) })
		return c.mustHold(l.Lock(c.ctx, c.lendString(key)))
	}},
	{"tusdlock", []string{"tusd/" + key}, label, func(c *caller) unlockFunc {
		l := tusdlock.NewWithPrefix[tusdlock.Lock](c.s, c.lendString("tusd/"), mutex.ErrHeld).With(c.options())
		c.t.Cleanup(func() { runtime.KeepAlive(l) })
		upload, err := l.NewLock(c.lendString(key))
		must(c.t, err)
		must(c.t, upload.Lock(c.ctx, func() {}))
		return func(context.Context) error { return upload.Unlock() }
	}},
	{"redsync.Renewing", []string{key}, "", func(c *caller) unlockFunc {
		return c.lockRedsync(redsync.Renewing(c.s).NewMutex(c.lendString(key)))
	}},
	{"redislock.On", []string{key, "order-2"}, "", func(c *caller) unlockFunc {
		return c.mustObtain(redislock.On(c.s).ObtainMulti(c.ctx, c.lendStrings(key, "order-2"), time.Hour, &redislock.Options{Metadata: c.lendString(label)}))
	}},
}

func TestLockOutlastsTheCallersBuffers(t *testing.T) {
	for _, row := range lockCases {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaller(t)
				unlock := row.lock(c)
				c.wantBuffersUnreferenced(t, row.name)

				time.Sleep(time.Minute) // several TTLs
				for _, key := range row.locked {
					seen, err := c.s.Inspect(c.ctx, key)
					if err != nil || !seen.Held {
						t.Fatalf("%s: got %+v, %v; want it held", key, seen, err)
					}
					if seen.Holder != nil && seen.Holder.Label != row.label {
						t.Errorf("%s has the label %q, want %q", key, seen.Holder.Label, row.label)
					}
				}
				must(t, unlock(c.ctx))
				time.Sleep(5 * time.Second) // a semaphore releases its size lock after a delay
				if left, err := c.s.List(c.ctx, ""); err != nil || len(left) > 0 {
					t.Errorf("after the unlock: got %+v, %v; want no lock", left, err)
				}
			})
		})
	}
}

// A failed call may leave background work running, and its error may be logged later. Neither may
// refer to the caller's buffers.
func TestFailedCallKeepsNoBuffer(t *testing.T) {
	for name, call := range map[string]func(c *caller) error{
		"Lock": func(c *caller) error { return c.s.Mutex(c.lendString(key)).Lock(c.ctx) },
		"Lead": func(c *caller) error {
			return c.s.Mutex(c.lendString(key)).Lead(c.ctx, func(context.Context) error { return nil })
		},
		"Inspect": func(c *caller) error {
			<-c.ctx.Done()
			_, err := c.s.Inspect(c.ctx, c.lendString(key))
			return err
		},
		"List": func(c *caller) error {
			<-c.ctx.Done()
			_, err := c.s.List(c.ctx, c.lendString(key))
			return err
		},
		"Revoke": func(c *caller) error { return c.s.Revoke(c.ctx, c.lendString(key), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaller(t)
				c.mustLock(c.newSession(c.store, nil).Mutex(key))
				ctx, cancel := context.WithTimeout(c.ctx, time.Second)
				defer cancel()
				c.ctx = ctx
				err := call(c)
				c.wantBuffersUnreferenced(t, name)
				if failed, ok := errors.AsType[*backend.Error](err); !ok || failed.Key != key {
					t.Errorf("got %v, want an error about %q", err, key)
				}
			})
		})
	}
}

// These adapters use Redis directly, without a session, so they must copy their string arguments
// themselves.
func TestLockOnRedisOutlastsTheCallersBuffers(t *testing.T) {
	client := redistest.Start(t, redistest.Redis8, 1)[0].Client()
	rs := redsync.New(goredis.NewPool(client))
	patient := []redsync.Option{redsync.WithExpiry(time.Hour)}
	for name, lock := range map[string]func(c *caller) unlockFunc{
		"NewMutex": func(c *caller) unlockFunc { return c.lockRedsync(rs.NewMutex(c.lendString(key), patient...)) },
		"WithGenValueFunc": func(c *caller) unlockFunc {
			value := redsync.WithGenValueFunc(func() (string, error) { return c.lendString("value"), nil })
			return c.lockRedsync(rs.NewMutex(key, append(patient, value)...))
		},
		"WithValue": func(c *caller) unlockFunc {
			must(c.t, client.Set(c.ctx, key, "value", time.Hour).Err())
			m := rs.NewMutex(key, redsync.WithValue(c.lendString("value")))
			return func(ctx context.Context) error {
				_, err := m.UnlockContext(ctx)
				return err
			}
		},
		"Obtain": func(c *caller) unlockFunc {
			return c.mustObtain(redislock.Obtain(c.ctx, client, c.lendString(key), time.Hour, &redislock.Options{Token: c.lendString("token"), Metadata: c.lendString(label)}))
		},
		"ObtainMulti": func(c *caller) unlockFunc {
			l, err := redislock.ObtainMulti(c.ctx, client, c.lendStrings(key, "order-2"), time.Hour, nil)
			must(c.t, err)
			// Modify the slice that Keys returns, as a caller may. That must not affect the lock.
			slices.Reverse(l.Keys())
			if l.Key() != key {
				c.t.Errorf("got the key %q, want %q", l.Key(), key)
			}
			return l.Release
		},
	} {
		t.Run(name, func(t *testing.T) {
			must(t, client.FlushAll(t.Context()).Err())
			c := &caller{t: t, ctx: t.Context()}
			unlock := lock(c)
			c.wantBuffersUnreferenced(t, name)
			must(t, unlock(c.ctx))
			if left, err := client.Keys(c.ctx, "*").Result(); err != nil || len(left) > 0 {
				t.Errorf("after the unlock: got %q, %v; want no key", left, err)
			}
		})
	}
}
