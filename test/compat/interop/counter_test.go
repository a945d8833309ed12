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

// The current client shortens the expiry of a token counter. A client of the last release
// must continue from that counter's value. It must also restore the counter's full expiry,
// which Inspect relies on to recognize the token.
func TestOldClientReusesATokenCounterWithAShortExpiry(t *testing.T) {
	effort.Full(t, "released clients beside today's")
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	servers := startServers(t, f, 1)
	b, err := driver.Open(t.Context(), &driver.Options{CounterLife: time.Minute}, serverURLs(servers)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close(context.Background()) })
	life := func() time.Duration {
		return servers[0].Client().PTTL(t.Context(), "distmutex:1:token\x00{"+lockKey+"}\x00").Val().Round(time.Hour)
	}
	// Use a minimum token an hour ahead, so that no clock-based token can reach it during the test.
	floor := backend.Token(time.Now().Add(time.Hour).UnixMicro())
	for side, program := range buildClients(t) {
		held, err := b.Acquire(t.Context(), backend.Lease{Key: lockKey, Owner: side, TTL: lockTTL, Token: floor, Start: time.Now()})
		if err == nil {
			err = b.Release(t.Context(), held)
		}
		if err != nil || life() != time.Hour {
			t.Fatalf("today's release leaves the counter for %v (%v), want an hour", life(), err)
		}
		answers := make(chan workerAnswer)
		w := startClient(t, answers, side, program, "default", servers)[0]
		w.sendCommand("lock")
		got, _ := wantAnswer(t, answers, "held")
		seen, err := backend.Resolve(b).Inspect(t.Context(), lockKey)
		if token := backend.Token(got.token); token <= held.Token || err != nil || seen.Token != token || life() != 24*time.Hour {
			t.Errorf("%s client: token %d after %d, inspected as %d (%v), and kept for %v", side, token, held.Token, seen.Token, err, life())
		}
		w.sendCommand("unlock")
		if a := <-answers; a.verb != "free" {
			t.Fatalf("%s client: %s", side, a.line)
		}
	}
}
