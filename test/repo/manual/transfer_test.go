package manual_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// acceptOrder checks an order in the web process, and leaves the rest to a worker.
func acceptOrder(ctx context.Context, s *mutex.Session, queue chan<- string, order string) error {
	h, err := s.Mutex("order/" + order).TryHold(ctx)
	if err != nil {
		return err
	}
	defer h.Unlock(ctx) // needed after Export too, but then leaves the key locked
	// ... check the order

	text, _, err := h.Export(ctx, 20*time.Second) // as long as the message may take
	if err != nil {
		return err
	}
	queue <- string(text)
	return nil
}

// fulfilOrder runs in the worker's process, and completes an order that acceptOrder has queued.
func fulfilOrder(ctx context.Context, s *mutex.Session, message string) error {
	h, err := s.Import(ctx, mutex.Credential(message))
	if err != nil {
		return err // mutex.ErrLost: the message came too late, or twice
	}
	defer h.Unlock(ctx)
	// ... with h.Token() and h.Context(ctx)
	return nil
}

func TestOrderMovesToAWorker(t *testing.T) {
	b, queue := memory.New(nil), make(chan string, 1)
	web, err := mutex.NewSession(b, nil)
	if err != nil {
		t.Fatal(err)
	}
	worker, err := mutex.NewSession(b, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := acceptOrder(t.Context(), web, queue, "42"); err != nil {
		t.Fatal(err)
	}
	if err := web.Mutex("order/42").TryLock(t.Context()); err == nil {
		t.Error("the order is free before the worker has it")
	}
	if err := fulfilOrder(t.Context(), worker, <-queue); err != nil {
		t.Fatal(err)
	}
	if err := web.Mutex("order/42").TryLock(t.Context()); err != nil {
		t.Errorf("the order is not free after the worker: %v", err)
	}
}
