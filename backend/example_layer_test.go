package backend_test

import (
	"context"
	"fmt"
	"log"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/mutex"
)

// A layer that logs each call.
func ExampleNewLayer_log() {
	logTo := func(write func(...any) (int, error)) backend.Middleware {
		return backend.NewLayer(backend.Hooks{
			Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
				reply, err := c.Next(ctx)
				write(c, err)
				return reply, err
			},
		})
	}

	s, err := mutex.NewSession(backend.Wrap(memory.New(nil), logTo(fmt.Println)), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close(context.Background())
	err = s.Mutex("report").Do(context.Background(), func(context.Context) error { return nil })
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("faults:", conformance.CheckLayer(logTo(func(...any) (int, error) { return 0, nil })))
	// Output:
	// acquire ["report"] <nil>
	// release ["report"] <nil>
	// faults: []
}

// A layer that gives a tenant its own keys, as Prefix does.
func ExampleNewLayer_prefix() {
	acme := backend.NewLayer(backend.Hooks{
		Key:   func(key string) string { return "acme/" + key },
		Unkey: func(stored string) (string, bool) { return strings.CutPrefix(stored, "acme/") },
	})

	ctx, store := context.Background(), memory.New(nil)
	s, err := mutex.NewSession(backend.Wrap(store, acme), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close(ctx)
	if _, err := s.Mutex("report").Hold(ctx); err != nil {
		log.Fatal(err)
	}
	locks, err := store.List(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(locks[0].Key)
	fmt.Println("faults:", conformance.CheckLayer(acme))
	// Output:
	// acme/report
	// faults: []
}

// A layer that refuses some keys.
func ExampleNewLayer_refuse() {
	errReserved := &backend.InvalidError{Field: "Key", Reason: "is reserved"}
	reserved := func(key string) bool { return strings.HasPrefix(key, "system/") }
	guard := backend.NewLayer(backend.Hooks{
		Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if c.Op == backend.OpAcquire && slices.ContainsFunc(c.Keys(), reserved) {
				return backend.Reply{}, errReserved
			}
			return c.Next(ctx)
		},
	})

	s, err := mutex.NewSession(backend.Wrap(memory.New(nil), guard), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close(context.Background())
	fmt.Println(s.All("report", "system/clock").Do(context.Background(), func(context.Context, *mutex.Holds) error { return nil }))
	fmt.Println("faults:", conformance.CheckLayer(guard, "system/clock"))
	// Output:
	// acquire "system/clock": invalid Key: it is reserved
	// faults: []
}
