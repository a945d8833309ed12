package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func ExampleSession_List() {
	ctx := context.Background()
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close(ctx)
	for _, key := range []string{"jobs/mail", "users/7", "jobs/backup"} {
		if err := s.Mutex(key).Lock(ctx); err != nil {
			log.Fatal(err)
		}
	}

	locks, err := s.List(ctx, "jobs/")
	for _, l := range locks { // l also has the fields Holder, Left and Parked
		fmt.Println(l.Key, "has token", l.Token)
	}
	fmt.Println(err)
	// Output:
	// jobs/backup has token 3
	// jobs/mail has token 1
	// <nil>
}

func TestListSaysWhyItFails(t *testing.T) {
	s, err := mutex.NewSession(backendtest.New(memory.New(nil)), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.List(t.Context(), "jobs/"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("without a Lister: got %v, want errors.ErrUnsupported", err)
	}
	var invalid *backend.InvalidError
	if _, err := s.List(t.Context(), "jobs\x00"); !errors.As(err, &invalid) {
		t.Errorf("with a NUL byte: got %v, want an *InvalidError", err)
	}
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.List(t.Context(), "jobs/"); !errors.Is(err, mutex.ErrClosed) {
		t.Errorf("after Close: got %v, want ErrClosed", err)
	}
}
