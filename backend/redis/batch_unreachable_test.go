package redis_test

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
)

// A batch does not wait twice for a host that drops packets.
func TestBatchReportsAnUnreachableHostAsSoonAsAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := goredis.NewClient(&goredis.Options{
			Addr:       "127.0.0.1:0", // never dialled; go-redis would look up a name
			MaxRetries: -1, DialerRetries: 1, PoolSize: 100,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				time.Sleep(time.Second)
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
			},
		})
		t.Cleanup(func() { c.Close(); time.Sleep(time.Minute) })
		b := newBackend(t, c)
		began := time.Now()
		_, single := b.Acquire(t.Context(), lease("single", time.Second))
		limit := time.Since(began) + 500*time.Millisecond
		alone, _ := errors.AsType[*backend.Error](single)

		for _, prefix := range []string{"a", "b", "c"} {
			began, wants := time.Now(), leases(prefix, 2)
			for i, r := range acquireBatch(t, b, wants) {
				failed, _ := errors.AsType[*backend.Error](r.Err)
				if !errors.Is(r.Err, backend.ErrUnavailable) || failed.Key != wants[i].Key || failed.Unsent != alone.Unsent {
					t.Errorf("got %+v, want an error for %q like %+v", failed, wants[i].Key, alone)
				}
			}
			if took := time.Since(began); took > limit {
				t.Errorf("the batch took %v, want at most %v", took, limit)
			}
		}
	})
}
