package manual_test

import (
	"context"
	"errors"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

func lead(ctx context.Context, b backend.Backend, charge func(context.Context, fencing.Token) error) error {
	s, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	defer s.Close(ctx)

	err = s.Mutex("billing/leader").Lead(ctx, func(ctx context.Context) error {
		token, _ := fencing.FromContext(ctx)
		return charge(ctx, token) // until ctx ends: leadership is lost, or the program shuts down
	})
	return err
}

func TestLeadRunsWithATokenUntilShutdown(t *testing.T) {
	ctx, shutdown := context.WithCancel(t.Context())
	err := lead(ctx, memory.New(nil), func(ctx context.Context, token fencing.Token) error {
		if token != 1 {
			t.Errorf("the first leader has the token %d", token)
		}
		shutdown()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("it ended with %v", err)
	}
}
