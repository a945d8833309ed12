package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Lock waits while the server restarts, unless Patience is negative.
func ExampleOptions_patience() {
	var calls atomic.Int32
	restarting := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if calls.Add(1) <= 3 {
			return backend.Reply{}, backend.Unavailable(errors.New("connection refused"))
		}
		return c.Next(ctx)
	}})
	server := restarting(memory.New(nil))

	m, err := mutex.New(server, "report", &mutex.Options{Patience: -1})
	if err != nil {
		log.Fatal(err)
	}
	err = m.Lock(context.Background())
	fmt.Println(err)
	fmt.Println(errors.Is(err, backend.ErrUnavailable))

	m, err = mutex.New(server, "report", nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(m.Lock(context.Background()))
	// Output:
	// acquire "report": unavailable: connection refused
	// true
	// <nil>
}
