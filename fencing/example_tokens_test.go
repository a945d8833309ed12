package fencing_test

import (
	"errors"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/fencing"
)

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
