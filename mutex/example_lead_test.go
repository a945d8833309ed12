package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

// One of many processes does the work, and another takes over when it fails.
func ExampleLeased_Lead() {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx, shutdown := context.WithCancel(context.Background())

	err = s.Mutex("leader").Lead(ctx, func(ctx context.Context) error {
		token, _ := fencing.FromContext(ctx)
		fmt.Println("leading with token", token)
		shutdown()
		<-ctx.Done() // leadership is lost, or the program shuts down
		return ctx.Err()
	})
	fmt.Println(errors.Is(err, context.Canceled))
	// Output:
	// leading with token 1
	// true
}

// A follower finds the leader's address in its label.
func ExampleLeased_Leader() {
	b := memory.New(nil)
	candidate, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	follower, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}

	election := candidate.Mutex("leader").With(mutex.LockOptions{Label: "billing-1:8080"})
	err = election.Lead(context.Background(), func(ctx context.Context) error {
		leader, err := follower.Mutex("leader").Leader(ctx)
		fmt.Println(leader.Elected, leader.Label, err)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: true billing-1:8080 <nil>
}

func ExampleLeased_Follow() {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx, shutdown := context.WithCancel(context.Background())
	defer shutdown()

	campaign := func() {
		election := s.Mutex("leader").With(mutex.LockOptions{Label: "billing-1:8080"})
		err := election.Lead(ctx, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, context.Canceled) {
			log.Fatal(err)
		}
	}
	err = s.Mutex("leader").Follow(ctx, func(leader mutex.Leader) {
		if leader.Elected {
			fmt.Println("the leader is", leader.Label)
			shutdown()
			return
		}
		fmt.Println("nobody leads")
		go campaign()
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output:
	// nobody leads
	// the leader is billing-1:8080
}
