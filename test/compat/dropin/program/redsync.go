package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis"
)

// newMutex returns the mutex of another process, with an expiry that no stall of the machine reaches.
func newMutex(name string, options ...redsync.Option) *redsync.Mutex {
	return newRedsync().NewMutex(name, append([]redsync.Option{redsync.WithExpiry(time.Hour)}, options...)...)
}

func result(ok bool, err error) string { return fmt.Sprint(ok, " ", describe(err)) }

func redsyncCycle() {
	a, b := newMutex("k"), newMutex("k", redsync.WithFailFast(true), redsync.WithShufflePools(true))
	say("new", a.Name(), a.Value(), a.Until().IsZero())
	say("unlock before lock", result(a.Unlock()))
	say("extend before lock", result(a.Extend()))
	say("lock", describe(a.Lock()), len(a.Value()), a.Until().After(time.Now()))
	value := a.Value()
	say("not re-entrant", describe(a.TryLock()), a.Value() == value)
	say("refused", describe(b.TryLock()), b.Value(), b.Until().IsZero())
	ok, err := b.Unlock()
	say("unlock of the refused", ok, err != nil)
	say("still refused", describe(b.TryLock()))
	say("valid", result(valid(a)), result(valid(b)))
	say("extend", result(a.Extend()))
	say("unlock", result(a.Unlock()), a.Value() == value)
	say("unlock again", result(a.Unlock()))
	say("extend after unlock", result(a.Extend()))
	say("valid after unlock", result(valid(a)))
	var none context.Context
	say("lock with a nil context", describe(a.LockContext(none)), a.Value() == value)
	say("unlock with a nil context", result(a.UnlockContext(none)))
}

func valid(m interface{ Valid() (bool, error) }) (bool, error) { return m.Valid() }

func redsyncTries() {
	holder := newMutex("k")
	say("lock", describe(holder.Lock()))
	var calls []int
	counted := redsync.WithRetryDelayFunc(func(tries int) time.Duration {
		calls = append(calls, tries)
		return time.Millisecond
	})
	err := newMutex("k", counted).Lock()
	say("default tries", describe(err), calls)
	for _, n := range []int{-1, 0, 1, 3} {
		calls = nil
		err := newMutex("k", counted, redsync.WithTries(n)).Lock()
		say("tries", n, describe(err), calls)
	}

	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	say("cancelled in a pause", describe(newMutex("k", redsync.WithRetryDelayFunc(func(int) time.Duration {
		cancel()
		return time.Hour
	})).LockContext(waiting)))
	say("cancelled before", describe(newMutex("free").LockContext(cancelled())))
	say("no value", describe(newMutex("free", redsync.WithGenValueFunc(func() (string, error) { return "", errOwn })).Lock()))
	say("released in a pause", describe(newMutex("k", redsync.WithRetryDelayFunc(func(int) time.Duration {
		_, _ = holder.Unlock()
		return 100 * time.Millisecond
	})).Lock()))
}

func redsyncExpiry() {
	first, next := newMutex("k"), newMutex("k", redsync.WithTries(400))
	say("lock", describe(first.Lock()))
	redsync.WithExpiry(30 * time.Millisecond).Apply(first)
	_, err := first.Extend()
	say("shorten", err == nil || errors.Is(err, redsync.ErrExtendFailed))
	say("left to expire", describe(next.Lock()), first.Until().IsZero())
	say("extend too late", result(first.Extend()))
	ok, err := first.Unlock()
	say("unlock too late", ok, err != nil)
	say("unlock of the next", result(next.Unlock()))
	redsync.WithSetNXOnExtend().Apply(next)
	say("take again by Extend", result(next.Extend()))
	say("refused", describe(newMutex("k").TryLock()))
}

func redsyncValues() {
	random := newMutex("k", redsync.WithDriftFactor(0.5), redsync.WithExpiry(4*time.Hour))
	say("lock", describe(random.Lock()), time.Until(random.Until()).Round(time.Hour))
	say("stored", stored("k", random.Value()))
	say("unlock with a wrong value", result(newMutex("k", redsync.WithValue("wrong")).Unlock()))
	say("unlock without a value", result(newMutex("k").Unlock()))
	nextOwner := newMutex("k", redsync.WithValue(random.Value()))
	say("next owner", nextOwner.Value() == random.Value(), nextOwner.Until().IsZero(), result(valid(nextOwner)))
	say("its extend", result(nextOwner.Extend()), nextOwner.Until().IsZero())
	say("stored", stored("k", random.Value()))
	say("its unlock", result(nextOwner.Unlock()))
	say("its own lock", describe(nextOwner.Lock()), nextOwner.Value() == random.Value())
	say("unlock", result(nextOwner.Unlock()))
	say("nothing is left", stored("k", ""))

	own := redsync.WithGenValueFunc(func() (string, error) { return "job-17", nil })
	m := newMutex("k", own)
	say("own value", describe(m.Lock()), m.Value())
	say("stored", stored("k", "job-17"))
	say("unlock elsewhere", result(newMutex("k", redsync.WithValue("job-17")).Unlock()))
	say("unlock after that", result(m.Unlock()))
	say("lock", describe(m.Lock()))
	say("the same value is refused", describe(newMutex("k", own).TryLock()))
}

// redsyncLoss takes the key away on no server, then on one, and so on.
func redsyncLoss() {
	for n := range len(clients) + 1 {
		deleted, replaced := newMutex(fmt.Sprint("deleted", n)), newMutex(fmt.Sprint("replaced", n))
		say("lock", n, describe(deleted.Lock()), describe(replaced.Lock()))
		for _, c := range clients[:n] {
			c.Del(ctx, deleted.Name())
			c.Set(ctx, replaced.Name(), "another", time.Hour)
		}
		for _, m := range []*redsync.Mutex{deleted, replaced} {
			say("extend", result(m.Extend()))
			say("unlock", result(m.Unlock()))
			say("lock again", describe(m.TryLock()))
			say("stored", stored(m.Name(), m.Value()))
		}
	}
}

func redsyncInput() {
	for _, name := range []string{"", "a\x00b", "{tag}", strings.Repeat("long", 1000)} {
		m := newMutex(name)
		say("name", len(name), describe(m.Lock()))
		say("stored", stored(name, m.Value()))
		say("unlock", result(m.Unlock()))
	}
	for _, expiry := range []time.Duration{-time.Second, 0, time.Hour + 1, 1000 * 24 * time.Hour} {
		m := newMutex(expiry.String(), redsync.WithExpiry(expiry))
		say("expiry", expiry, describe(m.TryLock()))
		say("stored", stored(m.Name(), m.Value()))
	}
	say("no validity", describe(newMutex("k", redsync.WithDriftFactor(1)).TryLock()))
	say("no time", describe(newMutex("k", redsync.WithTimeoutFactor(0)).TryLock()))
	say("cancelled", describe(newMutex("k").TryLockContext(cancelled())))
	m := newMutex("k")
	say("lock", describe(m.TryLock()))
	say("cancelled extend", result(m.ExtendContext(cancelled())))
	redsync.WithDriftFactor(1).Apply(m)
	say("extend without validity", result(m.Extend()))
	nowhere := redsync.New().NewMutex("k", redsync.WithRetryDelay(0))
	say("no pools", describe(nowhere.Lock()), result(nowhere.Unlock()))
}

// spyPool is a program's own pool. It prints the default expiry.
type spyPool struct{ redis.Pool }
type spyConn struct{ redis.Conn }

func (p spyPool) Get(ctx context.Context) (redis.Conn, error) {
	conn, err := p.Pool.Get(ctx)
	return spyConn{conn}, err
}

func (c spyConn) SetNX(name, value string, expiry time.Duration) (bool, error) {
	fmt.Println("SetNX", name, expiry)
	return c.Conn.SetNX(name, value, expiry)
}

func redsyncOwnPool() {
	pool := spyPool{newPool(clients[0])}
	m := redsync.New(pool).NewMutex("k", redsync.WithTimeoutFactor(1), redsync.WithTries(2))
	say("lock", describe(m.Lock()))
	say("refused", describe(m.Lock()))
	say("unlock", result(m.Unlock()))

	conn, _ := pool.Get(ctx)
	script := redis.NewScript(1, "return redis.call('GET', KEYS[1])", "")
	if *driver != "redigo" { // the original panics there, so our pool has a test of its own
		err := conn.ScriptLoad(script)
		say("load", err, script.Hash)
	}
	fmt.Println(conn.Get("k"))
	fmt.Println(conn.Eval(script, "k"))
	fmt.Println(conn.Set("k", "v"))
	fmt.Println(conn.Eval(script, "k"))
	fmt.Println(conn.PTTL("k"))
	fmt.Println(conn.Close())
}

func redsyncOutage() {
	m := newMutex("k", redsync.WithTries(2))
	err := m.Lock()
	say("lock", describe(err))
	say("another", describe(newMutex("k").TryLock()))
	if err == nil {
		say("extend", result(m.Extend()))
		say("unlock", result(m.Unlock()))
	}
	say("stored", stored("k", ""))
}
