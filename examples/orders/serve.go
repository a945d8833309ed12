package main

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/examples/internal/hosts"
	"github.com/distmutex/distmutex/mutex"
)

// serve simulates both a queue consumer, which calls ship, and a web server, which calls accept. It
// calls accept for the same order again until that order has been shipped.
func serve(ctx context.Context, h *hosts.Host) error {
	for range hosts.Every(ctx, 250*time.Millisecond) {
		messages, err := receiveMessages()
		if err != nil {
			return err
		}
		for _, message := range messages {
			if err := ship(ctx, h, message); err != nil && !errors.Is(err, mutex.ErrLost) {
				return err
			}
		}
		order, err := nextOrder()
		if err == nil {
			err = accept(ctx, h, order)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
