package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// The bounds of a pause after a 429.
const (
	minPause = time.Second
	maxPause = time.Minute
)

// throttle makes requests pause after a 429, for as long as its Retry-After says.
//
// Requests for keys that this client holds are exempt from that pause. The server limits all
// requests of a user together, so pausing the others leaves capacity for renewals. Requests for a
// held key pause only if one of them gets a 429, and for at most half of the key's remaining term.
type throttle struct {
	mu       sync.Mutex
	all      pause
	heldKeys map[string]*heldKeyState
	pruneAt  int
}

type pause struct {
	until time.Time
	cause error
}

type heldKeyState struct {
	ends time.Time
	pause
}

// noteTerm records that this client holds key for term from now, which exempts the key from the
// general pause. A zero term means that the key is free.
func (t *throttle) noteTerm(key string, term time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term == 0 {
		delete(t.heldKeys, key)
		return
	}
	now := time.Now()
	// Prune when the number of keys has doubled, so that the amortized cost for each key is
	// constant.
	if len(t.heldKeys) >= t.pruneAt {
		held := make(map[string]*heldKeyState)
		maps.DeleteFunc(t.heldKeys, func(_ string, k *heldKeyState) bool { return !now.Before(k.ends) })
		maps.Copy(held, t.heldKeys)
		t.heldKeys = held
		t.pruneAt = max(64, 2*len(held))
	}
	t.heldKeys[key] = &heldKeyState{ends: now.Add(term)}
}

// pauseIfThrottled reports whether the reply to a request for key is a 429, and then begins a
// pause.
func (t *throttle) pauseIfThrottled(key string, header http.Header, err error) bool {
	if !apierrors.IsTooManyRequests(err) {
		return false
	}
	seconds, _ := strconv.ParseInt(header.Get("Retry-After"), 10, 32)
	d := min(max(time.Duration(seconds)*time.Second, minPause), maxPause)
	// Add jitter, so that clients that were refused together don't retry together.
	d += rand.N(d / 8)

	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if until := now.Add(d); until.After(t.all.until) {
		t.all = pause{until, err}
	}
	if k := t.heldKeys[key]; k != nil {
		k.pause = pause{now.Add(min(d, max(k.ends.Sub(now)/2, minPause))), err}
	}
	return true
}

// wait returns when a request for key may be sent. It fails at once if ctx would end before that.
func (t *throttle) wait(ctx context.Context, key string) error {
	for {
		p := t.pauseOf(key)
		left := time.Until(p.until)
		if left <= 0 {
			return nil
		}
		if deadline, ok := ctx.Deadline(); ok && deadline.Before(p.until) {
			return backend.Unavailable(fmt.Errorf("the API server has asked for a pause, which lasts another %v: %w", left.Round(time.Millisecond), p.cause))
		}
		if !sleep.For(ctx, left) {
			return ctx.Err()
		}
	}
}

func (t *throttle) pauseOf(key string) pause {
	t.mu.Lock()
	defer t.mu.Unlock()
	if k := t.heldKeys[key]; k != nil && time.Now().Before(k.ends) {
		return k.pause
	}
	return t.all
}
