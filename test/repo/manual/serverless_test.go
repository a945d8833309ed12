package manual_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

var locks = sync.OnceValues(func() (*mutex.Session, error) { // one for all calls of an instance
	b := memory.New(nil) // in production, use redis.Open
	return mutex.NewSession(b, &mutex.Options{TTL: 5 * time.Second, Patience: 2 * time.Second})
})

func handle(ctx context.Context, order string, ship func(context.Context) error) error {
	s, err := locks()
	if err != nil {
		return err
	}
	return s.Mutex("order/"+order).Do(ctx, ship)
}

func TestServerless(t *testing.T) {
	shipped := 0
	for range 2 {
		err := handle(t.Context(), "7", func(context.Context) error { shipped++; return nil })
		if err != nil {
			t.Fatal(err)
		}
	}
	if shipped != 2 {
		t.Errorf("%d calls were handled, want 2", shipped)
	}
}
