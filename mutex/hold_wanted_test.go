package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// A long job pauses for whoever waits, in its own session or in another, and goes on after that.
func TestHolderLearnsThatOthersWait(t *testing.T) {
	for name, own := range map[string]bool{"goroutine": true, "process": false} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				mem := memory.New(nil)
				job := newMutex(t, mem, nil)
				other := newMutex(t, mem, nil)
				if own {
					other = job
				}
				h := mustHold(t, job)
				if wanted, err := h.Wanted(t.Context()); wanted || err != nil {
					t.Errorf("nobody waits, and Wanted is %v, %v", wanted, err)
				}
				var done sync.WaitGroup
				done.Go(func() { wantNoErr(t, other.Do(t.Context(), func(context.Context) error { return nil })) })
				time.Sleep(ms) // after this time the waiter can't be overtaken
				if wanted, err := h.Wanted(t.Context()); !wanted || err != nil {
					t.Errorf("one waits, and Wanted is %v, %v", wanted, err)
				}
				wantNoErr(t, h.Unlock(t.Context()))
				h2 := mustHold(t, job)
				done.Wait() // the waiter had the lock before h2
				if _, err := h.Wanted(t.Context()); !errors.Is(err, mutex.ErrNotLocked) {
					t.Errorf("after Unlock the error is %v", err)
				}
				wantNoErr(t, h2.Unlock(t.Context()))
			})
		})
	}
}

func TestWantedWorksAfterImportButNotAfterExport(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		mem := memory.New(nil)
		given := mustHold(t, newMutex(t, mem, nil))
		text, _, err := given.Export(t.Context(), time.Second)
		wantNoErr(t, err)
		_, err = given.Wanted(t.Context())
		wantErr(t, err, mutex.ErrNotLocked)

		worker := newSession(t, mem, nil)
		h, err := worker.Import(t.Context(), text)
		if err != nil {
			t.Fatal(err)
		}
		var done sync.WaitGroup
		done.Go(func() { wantNoErr(t, worker.Mutex("k").Do(t.Context(), func(context.Context) error { return nil })) })
		time.Sleep(ms)
		if wanted, err := h.Wanted(t.Context()); !wanted || err != nil {
			t.Errorf("one waits, and Wanted is %v, %v", wanted, err)
		}
		wantNoErr(t, h.Unlock(t.Context()))
		done.Wait()
	})
}

// The test double has no Inspect, so Wanted must return errors.ErrUnsupported.
func TestWantedIsUnsupportedWithoutInspect(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		h := mustHold(t, newMutex(t, n, nil))
		_, err := h.Wanted(t.Context())
		wantErr(t, err, errors.ErrUnsupported)
		n.OnRenew(neverAnswer)
		time.Sleep(time.Minute)
		_, err = h.Wanted(t.Context())
		wantErr(t, err, mutex.ErrLost)
	})
}

// An upload pauses between two parts if somebody else needs the lock.
func ExampleHold_Wanted() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	m := locks.Mutex("uplink")

	h, err := m.Hold(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for part := range 2 {
		fmt.Println("uploading part", part)
		wanted, err := h.Wanted(ctx)
		if err != nil {
			log.Fatal(err)
		}
		if wanted {
			if err := h.Unlock(ctx); err != nil {
				log.Fatal(err)
			}
			h, err = m.Hold(ctx) // queues behind the waiters
			if err != nil {
				log.Fatal(err)
			}
		}
	}
	if err := h.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// uploading part 0
	// uploading part 1
}
