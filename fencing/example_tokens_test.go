package fencing_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/fencing"
)

// A new counter can continue where an earlier counter ended.
func ExampleNewCounter() {
	c := fencing.NewCounter(41)
	fmt.Println(c.Next(context.Background(), "report", 0))
	// Output: 42 <nil>
}

func ExampleStaleError() {
	var g fencing.Gate
	if err := g.Admit(34); err != nil {
		log.Fatal(err)
	}
	err := g.Admit(33)
	var stale *fencing.StaleError
	fmt.Println(errors.Is(err, fencing.ErrStale), errors.As(err, &stale), stale.Token, stale.Seen)
	// Output: true true 33 34
}
