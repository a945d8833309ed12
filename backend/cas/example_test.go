package cas_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/mutex"
)

// mapStore stands in for a database.
type mapStore struct {
	mu      sync.Mutex
	records map[string]cas.Entry
}

func (s *mapStore) Get(_ context.Context, key string) (cas.Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, now := s.records[key], time.Now()
	e.Earliest, e.Latest = now, now // the store's clock, not the client's
	return e, nil
}

func (s *mapStore) Swap(_ context.Context, key, version string, data []byte) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[key].Version != version {
		return "", cas.ErrConflict
	}
	s.records[key] = cas.Entry{Data: data, Version: rand.Text()}
	return s.records[key].Version, nil
}

func Example() {
	ctx := context.Background()
	b, err := cas.New(&mapStore{records: map[string]cas.Entry{}}, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close(ctx)
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	err = locks.Mutex("report").Do(ctx, func(ctx context.Context) error {
		seen, err := locks.Inspect(ctx, "report")
		fmt.Println("held:", seen.Held)
		return err
	})
	fmt.Println(err)
	// Output:
	// held: true
	// <nil>
}

// carelessStore ignores the version that is passed to Swap.
type carelessStore struct{ mapStore }

func (s *carelessStore) Swap(ctx context.Context, key, _ string, data []byte) (string, error) {
	e, err := s.Get(ctx, key)
	if err != nil {
		return "", err
	}
	return s.mapStore.Swap(ctx, key, e.Version, data)
}

func ExampleBackend_Check() {
	b, err := cas.New(&carelessStore{mapStore{records: map[string]cas.Entry{}}}, nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(errors.Is(b.Check(context.Background()), cas.ErrUnsafe))
	// Output: true
}

func ExampleTurn() {
	// A store with notifications calls Turn in Swap to learn whose turn it is, and wakes the Watch
	// of that waiter.
	data := []byte(`{"format":1,"nonce":"N","token":9,"queue":["hJ3kQ9aZ~2a"],"turn":{"stamp":"T","length_ms":2000}}`)
	fmt.Println(cas.Turn(data))
	// Output: hJ3kQ9aZ~2a
}
