// Leader elects one of several processes, which does the work for as long as it lives.
//
//	go run ./examples/leader                        # three hosts in one process
//	go run ./examples/leader -redis localhost:6379  # one host: start it several times
package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/examples/internal/hosts"
	"github.com/distmutex/distmutex/fencing"
)

func main() { hosts.Main(lead, nil) }

// lead runs in each process. It waits to become the leader, and then prints a line every second.
func lead(ctx context.Context, h *hosts.Host) error {
	return h.Locks.Mutex("billing/leader").Lead(ctx, func(ctx context.Context) error {
		token, _ := fencing.FromContext(ctx) // a database would refuse a leader with a smaller token
		for range hosts.Every(ctx, time.Second) {
			h.Say("leads with token %d", token)
		}
		return ctx.Err()
	})
}
