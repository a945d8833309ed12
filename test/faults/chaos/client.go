package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/machine"
)

// clientEnv names the environment variable that holds a client process's configuration, in JSON.
const clientEnv = "DISTMUTEX_CHAOS_CLIENT"

// clientConfig configures a client process.
type clientConfig struct {
	ID       string // unique to the process
	Make     string
	Topology topology
	Nodes    []string // addresses of the client's proxies to the primaries or sentinels
	Resource string
	Log      string // the file that the client appends its events to
	Keys     int
	Workers  int
	Long     int  // the percentage of holds that are long
	Sleeps   bool // whether the client has its own machine, which can be suspended
	Batches  bool // see config.Batches
	TTL      time.Duration
	Hold     time.Duration // see config.Hold
	Seed     uint64
}

// exitReport is what a client process prints on its standard output before it exits.
type exitReport struct {
	Leaked int // goroutines that outlived the locks
	Error  string
}

// clientMain is the main function of a client process, which runs until its standard input is
// closed. Once a byte arrives on standard input, the workers wait for locks without a time limit.
func clientMain(text string) error {
	var c clientConfig
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return err
	}
	if c.Sleeps {
		if err := machine.Enter(); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(c.Log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	calm := make(chan struct{})
	go func() {
		io.ReadFull(os.Stdin, make([]byte, 1))
		close(calm)
		io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	before := runtime.NumGoroutine()
	l, err := newLocker(c)
	if err != nil {
		return err
	}
	var all sync.WaitGroup
	for i := range c.Workers {
		w := &worker{c: c, name: fmt.Sprint(i), faultsOver: calm, l: l, log: history.NewLog(file, history.NewClock()), rng: rand.New(rand.NewPCG(c.Seed, uint64(i)))}
		if w.resource, err = dialResource(c.Resource); err != nil {
			return err
		}
		all.Go(func() { w.work(ctx) })
	}
	all.Wait()
	return json.NewEncoder(os.Stdout).Encode(closeAndCountLeaks(l, c, before))
}

// closeAndCountLeaks closes the locker, gives its goroutines time to exit, and reports how many
// have leaked.
func closeAndCountLeaks(l locker, c clientConfig, before int) exitReport {
	var f exitReport
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // the machine may be busy
	defer cancel()
	if err := l.close(ctx); err != nil {
		f.Error = err.Error()
	}
	for range 100 {
		if f.Leaked = max(0, runtime.NumGoroutine()-before); f.Leaked == 0 {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	return f
}

// uncontendedPrefix is the prefix of the locks that only one worker takes.
const uncontendedPrefix = "own:"

// worker takes locks, one after the other, and uses the resource under them.
type worker struct {
	c          clientConfig
	name       string
	faultsOver <-chan struct{}
	l          locker
	resource   *resourceConn
	log        *history.Log
	rng        *rand.Rand
}

func (w *worker) work(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		key := fmt.Sprint("k", w.rng.IntN(w.c.Keys))
		if w.rng.IntN(10) == 0 {
			key = fmt.Sprint(uncontendedPrefix, w.c.ID, ".", w.name)
		}
		id := fmt.Sprintf("%s/%s.%d", w.c.ID, w.name, n)
		w.log.Add(history.Invoke, id, key)
		limit, cancel := w.waitLimit(ctx)
		h, err := w.l.lock(limit, key)
		cancel()
		if err != nil {
			w.log.Add(history.Refuse, id, errorClass(err))
			time.Sleep(time.Duration(w.rng.Int64N(int64(30 * time.Millisecond))))
			continue
		}
		w.log.Add(history.Grant, id, h.token(), w.log.Of(h.validUntil))
		w.hold(id, key, h)
	}
}

// waitLimit returns a context that limits how long the worker waits for a lock.
func (w *worker) waitLimit(ctx context.Context) (context.Context, context.CancelFunc) {
	if w.faultsAreOver() {
		return context.WithCancel(ctx)
	}
	if w.c.Hold > 0 && w.rng.IntN(8) > 0 {
		// Use a short timeout. Otherwise all workers would be blocked waiting, and none would try
		// to acquire a lock that the store has just lost.
		return context.WithTimeout(ctx, w.c.TTL/8)
	}
	return context.WithTimeout(ctx, 4*w.c.TTL)
}

// faultsAreOver reports whether the worker was told that the faults are over.
func (w *worker) faultsAreOver() bool {
	select {
	case <-w.faultsOver:
		return true
	default:
		return false
	}
}

// hold uses the resource until the hold's time is over or the lock is lost.
func (w *worker) hold(id, key string, h hold) {
	over := make(chan struct{})
	var watch sync.WaitGroup
	if lost := h.lost(); lost != nil {
		watch.Go(func() {
			select {
			case <-lost:
				w.log.Add(history.Lose, id, w.log.Of(h.validUntil))
			case <-over:
			}
		})
	}
	long := time.Now().Add(w.pickHoldTime())
	for w.useResource(id, key, h) && time.Now().Before(long) {
		time.Sleep(time.Duration(w.rng.Int64N(int64(w.c.TTL / 20))))
	}
	w.log.Add(history.Release, id, w.log.Of(h.validUntil))
	close(over)
	watch.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), w.c.TTL)
	defer cancel()
	if err := h.unlock(ctx); err != nil {
		w.log.Add(history.Done, id, errorClass(err))
	} else {
		w.log.Add(history.Done, id, "ok")
	}
}

// pickHoldTime chooses how long a lock is held: usually for a moment, sometimes for most of a term,
// and for longer if the lock renews itself.
func (w *worker) pickHoldTime() time.Duration {
	longest := time.Millisecond
	switch at := w.rng.IntN(100); {
	case w.c.Hold > 0 && !w.faultsAreOver():
		longest = w.c.Hold
	case at < w.c.Long && isOurs(w.c.Make) && w.rng.IntN(20) == 0:
		longest = 15 * w.c.TTL // dozens of renewals, during which nodes forget the lock
	case at < w.c.Long && isOurs(w.c.Make):
		longest = 2 * w.c.TTL
	case at < w.c.Long:
		longest = w.c.TTL * 9 / 10
	case at < 4*w.c.Long:
		longest = w.c.TTL / 4
	}
	return time.Duration(w.rng.Int64N(int64(longest)))
}

// useResource checks that the lock is held, reads, pauses and writes. Like most programs, it does
// not notice a loss between these steps. It returns false if the hold should end.
func (w *worker) useResource(id, key string, h hold) bool {
	now := w.log.Now()
	if !h.isValid() {
		return false
	}
	w.log.AddAt(now, history.Believe, id, w.log.Of(h.validUntil))
	version, ok, err := w.resource.do("read", key, id, h.token(), 0)
	if err != nil || !ok {
		return false
	}
	longest := 3 * time.Millisecond
	if w.rng.IntN(10) == 0 {
		longest = w.c.TTL / 10
	}
	time.Sleep(time.Duration(w.rng.Int64N(int64(longest))))
	_, ok, err = w.resource.do("write", key, id, h.token(), version)
	return err == nil && ok
}

// errorClass classifies an error in one word.
func errorClass(err error) string {
	var quarantine *quorum.UncountedError
	switch {
	case errors.As(err, &quarantine):
		return quarantine.Reason
	case errors.Is(err, mutex.ErrHeld):
		return "held"
	case errors.Is(err, mutex.ErrLost):
		return "lost"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return "timeout"
	}
	return "unknown"
}
