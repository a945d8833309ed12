package quiet_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// program is what each client of a process does.
type program string

const (
	idleProgram      program = "idle"
	leaderProgram    program = "leader"
	mutexProgram     program = "Mutex"
	rwMutexProgram   program = "RWMutex"
	semaphoreProgram program = "Semaphore"
	groupProgram     program = "All"
	givingUpProgram  program = "giving up"
)

// contends reports whether the program's clients keep competing for the lock, by locking and
// unlocking in a loop.
func (p program) contends() bool { return p != idleProgram && p != leaderProgram }

const (
	clientsPerProcess = 3 // each has its own connections and session

	// holdTime is how long a client holds the lock. It is long enough that the clients use little
	// CPU time, which other tests need.
	holdTime = 20 * time.Millisecond
)

// client is one of the contenders for a key.
type client struct {
	locks *mutex.Session
	key   string
	calls *atomic.Int64 // the completed calls of all clients

	// holders counts the clients that hold the lock exclusively, or hold a slot of the semaphore.
	holders *atomic.Int64
}

// run runs the program until the process ends. It logs each error, as an ordinary program does.
func (c client) run(ctx context.Context, p program) {
	for {
		if err := c.call(ctx, p); err != nil {
			slog.Error("a call failed", "error", err)
		}
		c.calls.Add(1)
		if p == idleProgram {
			return
		}
	}
}

func (c client) call(ctx context.Context, p program) error {
	switch p {
	case leaderProgram:
		return c.locks.Mutex(c.key).Lead(ctx, c.lead)
	case rwMutexProgram:
		if rand.N(3) == 0 {
			return c.locks.RWMutex(c.key).Do(ctx, c.write)
		}
		return c.locks.RWMutex(c.key).RDo(ctx, c.read)
	case semaphoreProgram:
		const slots = clientsPerProcess - 1
		return c.locks.Semaphore(c.key, slots).Do(ctx, 1, func(context.Context) error { return c.work(slots) })
	case groupProgram:
		all := c.locks.All(c.key+"/a", c.key+"/b")
		return all.Do(ctx, func(ctx context.Context, _ *mutex.Holds) error { return c.write(ctx) })
	case givingUpProgram:
		return c.lockOrGiveUp(ctx)
	}
	return c.locks.Mutex(c.key).Do(ctx, c.write)
}

func (c client) lead(ctx context.Context) error {
	// Lead does not return, so count a call here to tell the test that the process has started.
	c.calls.Add(1)
	<-ctx.Done()
	return nil
}

// lockOrGiveUp calls Lock with a short random deadline. The deadline may expire at any stage of
// Lock, and often does while the caller is still waiting.
func (c client) lockOrGiveUp(ctx context.Context) error {
	m := c.locks.Mutex(c.key)
	limited, cancel := context.WithTimeout(ctx, rand.N(3*holdTime))
	defer cancel()
	err := m.Lock(limited)
	if errors.Is(err, context.DeadlineExceeded) {
		time.Sleep(holdTime)
		return nil
	}
	if err != nil {
		time.Sleep(holdTime)
		return err
	}
	return errors.Join(c.write(ctx), m.Unlock(ctx))
}

// errOverlap reports a violation of mutual exclusion. It would occur sooner or later if a client
// matched a reply with the wrong request.
var errOverlap = errors.New("the lock has too many holders")

func (c client) write(context.Context) error { return c.work(1) }

func (c client) work(mostHolders int64) error {
	defer c.holders.Add(-1)
	if c.holders.Add(1) > mostHolders {
		return errOverlap
	}
	time.Sleep(holdTime)
	return nil
}

func (c client) read(context.Context) error {
	time.Sleep(holdTime)
	if c.holders.Load() > 0 {
		return errOverlap
	}
	return nil
}
