package redistest_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestProxyLetsARequestArriveAfterLaterOnes(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, direct := startProxiedServer(t, f)
		deliver := p.KeepBack("early")
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := c.Set(ctx, "k", "early", 0).Err(); err == nil {
			t.Error("what is kept back was answered")
		}
		mustSet(t, c, "k", "later")
		if !deliver() {
			t.Error("no request was kept back")
		}
		if got := mustGet(t, direct, "k"); got != "early" {
			t.Errorf("got %q, want what arrived last", got)
		}
		if p.KeepBack("nothing like it")() {
			t.Error("there was none to be kept back")
		}
	})
}
