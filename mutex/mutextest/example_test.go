package mutextest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// t stands for the argument of a test function.
var t = new(testing.T)

func ExampleStore_Session() {
	ctx := context.Background()
	store := mutextest.New(t)
	here := store.Session(nil).Mutex("report")
	there := store.Session(nil).Mutex("report")

	if err := here.Lock(ctx); err != nil {
		t.Fatal(err)
	}
	defer here.Unlock(ctx)
	fmt.Println(errors.Is(there.TryLock(ctx), mutex.ErrHeld))
	// Output: true
}

func ExampleStore_Down() {
	ctx := context.Background()
	store := mutextest.New(t)
	m := store.Session(nil).Mutex("report")

	up := store.Down()
	fmt.Println(errors.Is(m.TryLock(ctx), backend.ErrUnavailable))
	up()
	if err := m.TryLock(ctx); err != nil {
		t.Fatal(err)
	}
	defer m.Unlock(ctx)
	fmt.Println("locked")
	// Output:
	// true
	// locked
}

func ExampleStore_Lose() {
	store := mutextest.New(t)
	err := store.Session(nil).Mutex("report").Do(context.Background(), func(context.Context) error {
		store.Lose("report")
		return nil
	})
	fmt.Println(errors.Is(err, mutex.ErrLost))
	// Output: true
}
