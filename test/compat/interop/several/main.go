// Command several runs jobs in a loop, each under a group of keys or under a semaphore. It is built
// against both the current distmutex and the last release, so it must use no newer API.
//
//	several group|acquire|try URL…
//
// It prints "done" after each job, and exits at the end of its input. Running jobs are counted on
// the first server, and the command fails if two jobs hold the same key or slot.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/mutex"
)

const (
	workerCount = 3
	slotCount   = 100
)

func main() {
	log.SetFlags(0)
	var o redis.Options
	o.Quorum.NodeTimeout = 10 * time.Second // so that no call times out on a busy machine
	b, err := redis.Open(context.Background(), &o, os.Args[2:]...)
	exitOnError(err)
	s, err := mutex.NewSession(b, nil)
	exitOnError(err)
	first, err := goredis.ParseURL(os.Args[2])
	exitOnError(err)
	w := worker{s, goredis.NewClient(first)}
	job := map[string]func(context.Context) error{"group": w.workInGroup, "acquire": w.acquire, "try": w.try}[os.Args[1]]

	ctx, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for range workerCount {
		all.Go(func() {
			for {
				err := job(ctx)
				if ctx.Err() != nil {
					return
				}
				exitOnError(err)
				fmt.Println("done")
			}
		})
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	stop()
	all.Wait()
	exitOnError(errors.Join(err, s.Close(context.Background()), b.Close(context.Background())))
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type worker struct {
	s       *mutex.Session
	counter *goredis.Client
}

func (w worker) workInGroup(ctx context.Context) error {
	var keys []string
	for _, i := range rand.Perm(12)[:4] {
		keys = append(keys, fmt.Sprint("account/", i))
	}
	return w.s.All(keys...).Do(ctx, func(context.Context, *mutex.Holds) error { return w.work(keys...) })
}

func (w worker) acquire(ctx context.Context) error {
	return w.workInSlot(w.s.Semaphore("pool", slotCount).Acquire(ctx, 1))
}

// try polls for a slot with TryAcquire instead of queueing.
func (w worker) try(ctx context.Context) error {
	for {
		hs, err := w.s.Semaphore("pool", slotCount).TryAcquire(ctx, 1)
		if !errors.Is(err, mutex.ErrHeld) || ctx.Err() != nil {
			return w.workInSlot(hs, err)
		}
		time.Sleep(time.Millisecond)
	}
}

func (w worker) workInSlot(hs *mutex.Holds, err error) error {
	if err != nil {
		return err
	}
	for i := range slotCount {
		if slot := fmt.Sprint("pool#", i); hs.Token(slot) != 0 {
			return errors.Join(w.work(slot), hs.Unlock(context.Background()))
		}
	}
	return errors.New("the semaphore returned no slot")
}

func (w worker) work(keys ...string) error {
	for _, by := range []int64{1, -1} {
		for _, key := range keys {
			n, err := w.counter.IncrBy(context.Background(), "inside:"+key, by).Result()
			if err != nil {
				return err
			}
			if n > 1 {
				log.Fatalf("%d jobs have %s", n, key)
			}
		}
		time.Sleep(5 * time.Millisecond)
	}
	return nil
}
