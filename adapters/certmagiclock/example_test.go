package certmagiclock_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Storage stands in for certmagic.Storage, since this module does not import certmagic.
type Storage interface {
	Lock(ctx context.Context, name string) error
	Unlock(ctx context.Context, name string) error
	Store(ctx context.Context, key string, value []byte) error
}

// storage takes its locks from the Locker, and everything else from the shared Storage.
type storage struct {
	*certmagiclock.Locker
	shared
}

type shared struct{ Storage }

// printingStorage is a Storage that prints what it is asked to store.
type printingStorage struct{ Storage }

func (printingStorage) Store(_ context.Context, key string, _ []byte) error {
	fmt.Println("stored", key)
	return nil
}

func ExampleNew() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	var s Storage = storage{certmagiclock.New(locks), shared{printingStorage{}}}

	// With certmagic.Config{Storage: s}, certmagic does this for each certificate:
	if err := s.Lock(ctx, "issue_cert_example.com"); err != nil {
		log.Fatal(err)
	}
	err = s.Store(ctx, "example.com.crt", nil)
	if err := errors.Join(err, s.Unlock(ctx, "issue_cert_example.com")); err != nil {
		log.Fatal(err)
	}
	// Output: stored example.com.crt
}
