package manual_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

func firstTokenOfARun(t *testing.T) backend.Token {
	b := memory.New(&memory.Options{After: backend.Token(time.Now().UnixMicro())})
	held, err := b.Acquire(t.Context(), backend.Lease{Key: "report", Owner: "me", TTL: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	return held.Token
}

func TestMemoryTokensRiseFromRunToRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := firstTokenOfARun(t)
		time.Sleep(time.Second)
		if second := firstTokenOfARun(t); second <= first {
			t.Errorf("got the token %d after %d, want a larger one", second, first)
		}
	})
}

func checkReadiness(ctx context.Context, s *mutex.Session, hostname string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return s.Mutex("ready/"+hostname).Do(ctx, func(context.Context) error { return nil })
}

// sessionOnNewQuorum returns a session on three newly started servers. It does not call DeclareNew,
// so by default the servers are quarantined.
func sessionOnNewQuorum(t *testing.T, o *redis.Options) *mutex.Session {
	flavour := redistest.Flavours()[0]
	redistest.NeedsControl(t, flavour)
	var urls []string
	for _, s := range redistest.Start(t, flavour, 3) {
		urls = append(urls, "redis://"+s.Addr)
	}
	b, err := redis.OpenQuorum(t.Context(), o, urls...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close(context.Background()) })
	s, err := mutex.NewSession(b, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

func TestNewQuorumIsReadyOnlyIfUnguarded(t *testing.T) {
	t.Parallel()
	guarded := sessionOnNewQuorum(t, &redis.Options{MaxTTL: time.Hour})
	if checkReadiness(t.Context(), guarded, "web-1") == nil {
		t.Error("a quorum is ready during its quarantine")
	}
	unguarded := sessionOnNewQuorum(t, &redis.Options{MaxTTL: time.Hour, Unguarded: true})
	var err error
	for range 60 { // A busy machine can miss the deadline of a check.
		if err = checkReadiness(t.Context(), unguarded, "web-1"); err == nil {
			return
		}
	}
	t.Errorf("an unguarded quorum is not ready: %v", err)
}
