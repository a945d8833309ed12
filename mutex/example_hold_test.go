package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Each write carries the token, so that the resource can refuse the writes of an earlier holder.
func ExampleHold_Token() {
	m, err := mutex.New(memory.New(nil), "report", nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	for range 2 {
		h, err := m.Hold(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("UPDATE report SET token = %d WHERE token <= %[1]d AND %[1]d > 0\n", h.Token())
		if err := h.Unlock(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// UPDATE report SET token = 1 WHERE token <= 1 AND 1 > 0
	// UPDATE report SET token = 2 WHERE token <= 2 AND 2 > 0
}

func ExampleHold_Lost() {
	m, err := mutex.New(memory.New(nil), "report", &mutex.Options{TTL: 20 * time.Millisecond, RenewEvery: -1})
	if err != nil {
		log.Fatal(err)
	}
	h, err := m.Hold(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	select {
	case <-h.Lost():
		fmt.Println(h.Err())
	case <-time.After(time.Minute): // the work
		fmt.Println("done")
	}
	// Output: lost "report": expired
}

func ExampleHold_Err() {
	m, err := mutex.New(memory.New(nil), "report", &mutex.Options{TTL: 200 * time.Millisecond, MaxHold: 250 * time.Millisecond})
	if err != nil {
		log.Fatal(err)
	}
	h, err := m.Hold(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	time.Sleep(300 * time.Millisecond) // a holder that hangs
	fmt.Println(h.Err())
	// Output: lost "report": max_hold: held for all that MaxHold allows
}

func ExampleLostError() {
	m, err := mutex.New(memory.New(nil), "report", &mutex.Options{TTL: 20 * time.Millisecond, RenewEvery: -1})
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := m.Lock(ctx); err != nil {
		log.Fatal(err)
	}
	time.Sleep(30 * time.Millisecond)

	err = m.Unlock(ctx)
	var lost *mutex.LostError
	fmt.Println(errors.Is(err, mutex.ErrLost), errors.As(err, &lost), lost.Key, lost.Reason)
	// Output: true true report expired
}

// The function passed to Do exports its hold, so the key stays locked after Do has returned.
func ExampleFromContext() {
	locks, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	var message mutex.Credential
	err = locks.Mutex("order").Do(ctx, func(ctx context.Context) (err error) {
		message, _, err = mutex.FromContext(ctx).Export(ctx, time.Minute)
		return err
	})
	fmt.Println(err)

	h, err := locks.Import(ctx, message) // the worker does this
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(h.Key(), h.Unlock(ctx))
	// Output:
	// <nil>
	// order <nil>
}
