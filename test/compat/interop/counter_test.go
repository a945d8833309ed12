package interop

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	driver "github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Token counters have a short life. A client of the release must continue from such a
// counter, and today's Inspect must recognize the token of that client's hold.
func TestTokensRiseAcrossAShortLivedCounter(t *testing.T) {
	effort.Full(t, "released clients beside today's")
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	servers := startServers(t, f, 1)
	b, err := driver.Open(t.Context(), nil, serverURLs(servers)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close(context.Background()) })
	life := func() time.Duration {
		return servers[0].Client().PTTL(t.Context(), "distmutex:1:token\x00{"+lockKey+"}\x00").Val().Round(time.Hour)
	}
	for side, program := range buildClients(t) {
		// Propose a token ahead of the clock, so that the next one has to come from the counter.
		held, err := b.Acquire(t.Context(), backend.Lease{Key: lockKey, Owner: side, TTL: lockTTL, Start: time.Now().Add(5 * time.Second)})
		if err == nil {
			err = b.Release(t.Context(), held)
		}
		if err != nil || life() != 0 {
			t.Fatalf("today's client leaves the counter for %v (%v), want minutes", life(), err)
		}
		answers := make(chan workerAnswer)
		w := startClient(t, answers, side, program, "default", servers)[0]
		w.sendCommand("lock")
		got, _ := wantAnswer(t, answers, "held")
		seen, err := backend.Resolve(b).Inspect(t.Context(), lockKey)
		if token := backend.Token(got.token); token <= held.Token || err != nil || seen.Token != token {
			t.Errorf("%s client: token %d after %d, inspected as %d (%v), and kept for %v", side, token, held.Token, seen.Token, err, life())
		}
		w.sendCommand("unlock")
		if a := <-answers; a.verb != "free" {
			t.Fatalf("%s client: %s", side, a.line)
		}
	}
}
