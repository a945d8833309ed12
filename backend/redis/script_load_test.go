package redis_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// textGate counts the scripts that are sent as text, and holds them back until burst calls have been told
// that the server lacks their script.
type textGate struct {
	burst          int32
	refused, texts atomic.Int32
	allRefused     chan struct{}
}

func (g *textGate) DialHook(next goredis.DialHook) goredis.DialHook { return next }
func (g *textGate) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if cmd.Name() == "eval" {
			g.texts.Add(1)
			<-g.allRefused
		}
		err := next(ctx, cmd)
		if err != nil && goredis.HasErrorPrefix(err, "NOSCRIPT") && g.refused.Add(1) == g.burst {
			time.Sleep(50 * time.Millisecond) // lets the callers see their replies
			close(g.allRefused)
		}
		return err
	}
}

func (g *textGate) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

func TestBurstOnAServerWithoutScriptsSendsFewTexts(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		gate := &textGate{burst: 16, allRefused: make(chan struct{})}
		c := s.Client()
		c.AddHook(gate)
		// A wrapped client sends each command by itself.
		b := newBackendWithOptions(t, struct{ *goredis.Client }{c}, &redis.Options{Unguarded: true})
		var burst sync.WaitGroup
		for i := range gate.burst {
			burst.Go(func() {
				if _, err := b.Acquire(t.Context(), newLease(fmt.Sprint("k", i), 20*time.Second)); err != nil {
					t.Error(err)
				}
			})
		}
		burst.Wait()
		if texts := gate.texts.Load(); texts >= gate.burst {
			t.Errorf("got %d texts, want that %d callers share one", texts, gate.burst)
		}
	})
}
