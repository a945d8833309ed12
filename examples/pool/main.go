// Pool has workers call a service that allows two calls at a time, from all hosts together.
//
//	go run ./examples/pool                         # three hosts in one process
//	go run ./examples/pool -redis localhost:6379   # one host: start it several times
package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/examples/internal/hosts"
)

func main() { hosts.Main(work, nil) }

// work runs on each host, and calls the service in a loop.
func work(ctx context.Context, h *hosts.Host) error {
	calls := h.Locks.Semaphore("geocoder", 2)
	for {
		err := calls.Do(ctx, 1, func(context.Context) error {
			h.Say("begins a call")
			time.Sleep(300 * time.Millisecond)
			h.Say("ends a call")
			return nil
		})
		if err != nil {
			return err
		}
	}
}
