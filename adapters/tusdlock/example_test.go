package tusdlock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Lock and ErrLockTimeout stand in for those of tusd's package handler, which this module does not
// import.
type Lock interface {
	Lock(ctx context.Context, requestUnlock func()) error
	Unlock() error
}

var ErrLockTimeout = errors.New("failed to acquire lock before timeout")

// A client resumes its upload while the request on its broken connection still has the lock.
func ExampleNewWithPrefix() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	locker := tusdlock.NewWithPrefix[Lock](locks, "tusd/", ErrLockTimeout)

	// With composer.UseLocker(locker), tusd does this for each request:
	stalled, err := locker.NewLock("upload-1")
	if err != nil {
		log.Fatal(err)
	}
	err = stalled.Lock(ctx, func() {
		fmt.Println("the stalled request ends")
		if err := stalled.Unlock(); err != nil {
			log.Fatal(err)
		}
	})
	if err != nil {
		log.Fatal(err)
	}
	resumed, err := locker.NewLock("upload-1")
	if err != nil {
		log.Fatal(err)
	}
	if err := resumed.Lock(ctx, func() {}); err != nil {
		log.Fatal(err)
	}
	defer resumed.Unlock()
	fmt.Println("the upload goes on")
	// Output:
	// the stalled request ends
	// the upload goes on
}

// This example sets MaxHold, so that a request is interrupted once it has held its lock for six
// hours.
func ExampleLocker_With() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	locker := tusdlock.NewWithPrefix[Lock](locks, "tusd/", ErrLockTimeout).With(mutex.LockOptions{MaxHold: 6 * time.Hour})
	lock, err := locker.NewLock("upload-1")
	if err != nil {
		log.Fatal(err)
	}
	if err := lock.Lock(ctx, func() {}); err != nil {
		log.Fatal(err)
	}
	fmt.Println("upload-1 is locked")
	if err := lock.Unlock(); err != nil {
		log.Fatal(err)
	}
	// Output: upload-1 is locked
}
