// Transfer moves money between accounts, of which none may fall below zero.
//
//	go run ./examples/transfer                         # three hosts in one process
//	go run ./examples/transfer -redis localhost:6379   # one host: start it several times
package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/examples/internal/hosts"
	"github.com/distmutex/distmutex/mutex"
)

func main() { hosts.Main(transfer, nil) }

// transfer runs on each host, and tries a random transfer twice a second.
func transfer(ctx context.Context, h *hosts.Host) error {
	for range hosts.Every(ctx, 500*time.Millisecond) {
		from, to, amount := randomTransfer()
		err := h.Locks.All(from, to).Do(ctx, func(ctx context.Context, _ *mutex.Holds) error {
			balance, err := balanceOf(from)
			if err != nil || balance < amount || ctx.Err() != nil {
				return err
			}
			h.Say("%s had %d, and pays %d to %s", from, balance, amount, to)
			return recordTransfer(from, to, amount)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
