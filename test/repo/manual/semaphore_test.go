package manual_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func geocode(ctx context.Context, s *mutex.Session, address string, lookUp func(context.Context, string) error) (err error) {
	err = s.Semaphore("geocoder", 3).Do(ctx, 1, func(ctx context.Context) error { // 1 of 3 slots
		return lookUp(ctx, address)
	})
	return err
}

func TestSemaphoreSnippetRunsItsJob(t *testing.T) {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		t.Fatal(err)
	}
	asked := ""
	err = geocode(t.Context(), s, "home", func(_ context.Context, address string) error { asked = address; return nil })
	if err != nil || asked != "home" {
		t.Errorf("geocode = %v, and asked for %q", err, asked)
	}
}
