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

// newMutex returns a mutex that acts as a separate process. Its expiry is long enough to outlast
// any stall of the machine.
func newMutex(name string, options ...redsync.Option) *redsync.Mutex {
	return newRedsync().NewMutex(name, append([]redsync.Option{redsync.WithExpiry(time.Hour)}, options...)...)
}

func describeResult(ok bool, err error) string { return fmt.Sprint(ok, " ", describeError(err)) }

func redsyncCycle() {
	a, b := newMutex("k"), newMutex("k", redsync.WithFailFast(true), redsync.WithShufflePools(true))
	printResult("new", a.Name(), a.Value(), a.Until().IsZero())
	printResult("unlock before lock", describeResult(a.Unlock()))
	printResult("extend before lock", describeResult(a.Extend()))
	printResult("lock", describeError(a.Lock()), len(a.Value()), a.Until().After(time.Now()))
	value := a.Value()
	printResult("not re-entrant", describeError(a.TryLock()), a.Value() == value)
	printResult("refused", describeError(b.TryLock()), b.Value(), b.Until().IsZero())
	ok, err := b.Unlock()
	printResult("unlock of the refused", ok, err != nil)
	printResult("still refused", describeError(b.TryLock()))
	printResult("valid", describeResult(callValid(a)), describeResult(callValid(b)))
	printResult("extend", describeResult(a.Extend()))
	printResult("unlock", describeResult(a.Unlock()), a.Value() == value)
	printResult("unlock again", describeResult(a.Unlock()))
	printResult("extend after unlock", describeResult(a.Extend()))
	printResult("valid after unlock", describeResult(callValid(a)))
	var none context.Context
	printResult("lock with a nil context", describeError(a.LockContext(none)), a.Value() == value)
	printResult("unlock with a nil context", describeResult(a.UnlockContext(none)))
}

func callValid(m interface{ Valid() (bool, error) }) (bool, error) { return m.Valid() }

func redsyncRetries() {
	holder := newMutex("k")
	printResult("lock", describeError(holder.Lock()))
	var calls []int
	counted := redsync.WithRetryDelayFunc(func(tries int) time.Duration {
		calls = append(calls, tries)
		return time.Millisecond
	})
	err := newMutex("k", counted).Lock()
	printResult("default tries", describeError(err), calls)
	for _, n := range []int{-1, 0, 1, 3} {
		calls = nil
		err := newMutex("k", counted, redsync.WithTries(n)).Lock()
		printResult("tries", n, describeError(err), calls)
	}

	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	printResult("cancelled in a pause", describeError(newMutex("k", redsync.WithRetryDelayFunc(func(int) time.Duration {
		cancel()
		return time.Hour
	})).LockContext(waiting)))
	printResult("cancelled before", describeError(newMutex("free").LockContext(cancelledContext())))
	printResult("no value", describeError(newMutex("free", redsync.WithGenValueFunc(func() (string, error) { return "", errFromProgram })).Lock()))
	printResult("released in a pause", describeError(newMutex("k", redsync.WithRetryDelayFunc(func(int) time.Duration {
		_, _ = holder.Unlock()
		return 100 * time.Millisecond
	})).Lock()))
}

func redsyncExpiry() {
	first, next := newMutex("k"), newMutex("k", redsync.WithTries(400))
	printResult("lock", describeError(first.Lock()))
	redsync.WithExpiry(30 * time.Millisecond).Apply(first)
	_, err := first.Extend()
	printResult("shorten", err == nil || errors.Is(err, redsync.ErrExtendFailed))
	printResult("left to expire", describeError(next.Lock()), first.Until().IsZero())
	printResult("extend too late", describeResult(first.Extend()))
	ok, err := first.Unlock()
	printResult("unlock too late", ok, err != nil)
	printResult("unlock of the next", describeResult(next.Unlock()))
	redsync.WithSetNXOnExtend().Apply(next)
	printResult("take again by Extend", describeResult(next.Extend()))
	printResult("refused", describeError(newMutex("k").TryLock()))
}

func redsyncValues() {
	random := newMutex("k", redsync.WithDriftFactor(0.5), redsync.WithExpiry(4*time.Hour))
	printResult("lock", describeError(random.Lock()), time.Until(random.Until()).Round(time.Hour))
	printResult("stored", describeStored("k", random.Value()))
	printResult("unlock with a wrong value", describeResult(newMutex("k", redsync.WithValue("wrong")).Unlock()))
	printResult("unlock without a value", describeResult(newMutex("k").Unlock()))
	nextOwner := newMutex("k", redsync.WithValue(random.Value()))
	printResult("next owner", nextOwner.Value() == random.Value(), nextOwner.Until().IsZero(), describeResult(callValid(nextOwner)))
	printResult("its extend", describeResult(nextOwner.Extend()), nextOwner.Until().IsZero())
	printResult("stored", describeStored("k", random.Value()))
	printResult("its unlock", describeResult(nextOwner.Unlock()))
	printResult("its own lock", describeError(nextOwner.Lock()), nextOwner.Value() == random.Value())
	printResult("unlock", describeResult(nextOwner.Unlock()))
	printResult("nothing is left", describeStored("k", ""))

	own := redsync.WithGenValueFunc(func() (string, error) { return "job-17", nil })
	m := newMutex("k", own)
	printResult("own value", describeError(m.Lock()), m.Value())
	printResult("stored", describeStored("k", "job-17"))
	printResult("unlock elsewhere", describeResult(newMutex("k", redsync.WithValue("job-17")).Unlock()))
	printResult("unlock after that", describeResult(m.Unlock()))
	printResult("lock", describeError(m.Lock()))
	printResult("the same value is refused", describeError(newMutex("k", own).TryLock()))
}

// redsyncLoss deletes or overwrites a held key on zero servers, then on one server, and so on.
func redsyncLoss() {
	for n := range len(clients) + 1 {
		deleted, replaced := newMutex(fmt.Sprint("deleted", n)), newMutex(fmt.Sprint("replaced", n))
		printResult("lock", n, describeError(deleted.Lock()), describeError(replaced.Lock()))
		for _, c := range clients[:n] {
			c.Del(ctx, deleted.Name())
			c.Set(ctx, replaced.Name(), "another", time.Hour)
		}
		for _, m := range []*redsync.Mutex{deleted, replaced} {
			printResult("extend", describeResult(m.Extend()))
			printResult("unlock", describeResult(m.Unlock()))
			printResult("lock again", describeError(m.TryLock()))
			printResult("stored", describeStored(m.Name(), m.Value()))
		}
	}
}

func redsyncInput() {
	for _, name := range []string{"", "a\x00b", "{tag}", strings.Repeat("long", 1000)} {
		m := newMutex(name)
		printResult("name", len(name), describeError(m.Lock()))
		printResult("stored", describeStored(name, m.Value()))
		printResult("unlock", describeResult(m.Unlock()))
	}
	for _, expiry := range []time.Duration{-time.Second, 0, time.Hour + 1, 1000 * 24 * time.Hour} {
		m := newMutex(expiry.String(), redsync.WithExpiry(expiry))
		printResult("expiry", expiry, describeError(m.TryLock()))
		printResult("stored", describeStored(m.Name(), m.Value()))
	}
	printResult("no validity", describeError(newMutex("k", redsync.WithDriftFactor(1)).TryLock()))
	printResult("no time", describeError(newMutex("k", redsync.WithTimeoutFactor(0)).TryLock()))
	printResult("cancelled", describeError(newMutex("k").TryLockContext(cancelledContext())))
	m := newMutex("k")
	printResult("lock", describeError(m.TryLock()))
	printResult("cancelled extend", describeResult(m.ExtendContext(cancelledContext())))
	redsync.WithDriftFactor(1).Apply(m)
	printResult("extend without validity", describeResult(m.Extend()))
	nowhere := redsync.New().NewMutex("k", redsync.WithRetryDelay(0))
	printResult("no pools", describeError(nowhere.Lock()), describeResult(nowhere.Unlock()))
}

// spyPool is a user-defined pool. It prints the arguments of SetNX, which show the default expiry.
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

func redsyncCustomPool() {
	pool := spyPool{newPool(clients[0])}
	m := redsync.New(pool).NewMutex("k", redsync.WithTimeoutFactor(1), redsync.WithTries(2))
	printResult("lock", describeError(m.Lock()))
	printResult("refused", describeError(m.Lock()))
	printResult("unlock", describeResult(m.Unlock()))

	conn, _ := pool.Get(ctx)
	script := redis.NewScript(1, "return redis.call('GET', KEYS[1])", "")
	// Skip ScriptLoad with redigo, where the original redsync panics. A separate test covers our
	// redigo pool.
	if *driver != "redigo" {
		err := conn.ScriptLoad(script)
		printResult("load", err, script.Hash)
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
	printResult("lock", describeError(err))
	printResult("another", describeError(newMutex("k").TryLock()))
	if err == nil {
		printResult("extend", describeResult(m.Extend()))
		printResult("unlock", describeResult(m.Unlock()))
	}
	printResult("stored", describeStored("k", ""))
}
