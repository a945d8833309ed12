package manual_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

type transferTo func(ctx context.Context, from, to backend.Token) error

func pay(ctx context.Context, s *mutex.Session, from, to string, transfer transferTo) (err error) {
	err = s.All("account/"+from, "account/"+to).Do(ctx, func(ctx context.Context, hs *mutex.Holds) error {
		return transfer(ctx, hs.Token("account/"+from), hs.Token("account/"+to))
	})
	return err
}

func TestAllGivesATokenForEachKey(t *testing.T) {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		t.Fatal(err)
	}
	done := false
	err = pay(t.Context(), s, "bob", "ann", func(ctx context.Context, from, to backend.Token) error {
		done = from > 0 && to > 0 && from != to && ctx.Err() == nil
		return nil
	})
	if err != nil || !done {
		t.Errorf("pay = %v, with both tokens: %v", err, done)
	}
}
