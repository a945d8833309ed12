package selftest_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

var errNoToken = errors.New("the key has used its last token")

func fnv32(text string) string {
	h := fnv.New32a()
	h.Write([]byte(text))
	return fmt.Sprint(h.Sum32())
}

var edgeFaults = []plantedFault{
	{fault: "keys named by FNV", id: "keys/collisions", plant: func(f *faultyBackend) { f.rewriteKeys(fnv32) }},
	{fault: "keys named by eight digits of SHA-256", id: "keys/collisions", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(key))) })
	}},
	{fault: "owners stored as their FNV", id: "owners/collisions", plant: func(f *faultyBackend) { f.rewriteOwners(fnv32) }},
	{fault: "a term in 32 bits of microseconds", id: "edge/term", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration {
			wrapped := time.Duration(uint32(ttl.Microseconds())) * time.Microsecond
			return max(wrapped.Truncate(time.Millisecond), backend.MinTTL)
		})
	}},
	{fault: "a Renew that refuses the largest term", id: "edge/term", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if held.TTL == backend.MaxTTL {
				return &backend.InvalidError{Field: "TTL", Reason: "is too long"}
			}
			return f.Backend.Renew(ctx, held)
		}
	}},
	{fault: "a largest term that is only claimed", id: "edge/term-beyond", layer: func(b backend.Backend) backend.Backend { return unenforcedTTLLimit{b} }},
	{fault: "a token beyond the largest", id: "edge/token", plant: func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.latestGrant(want.Key).Token == backend.MaxToken {
				want.Token = backend.MaxToken + 1
				return want, nil
			}
			return f.Backend.Acquire(ctx, want)
		}
	}},
	{fault: "a floor that stops short of the largest token", id: "edge/token", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(_, got backend.Lease) backend.Token { return min(got.Token, backend.MaxToken-1) })
	}},
	{fault: "a description under a longer key", id: "edge/key", plant: func(f *faultyBackend) {
		f.describe = func(ctx context.Context, held backend.Lease, by backend.Holder) error {
			return errors.Join(backend.ValidateKey(held.Key+":holder"), f.Backend.Describe(ctx, held, by))
		}
	}},
	{fault: "owners of eight bytes or more", id: "edge/owner", plant: func(f *faultyBackend) {
		f.rewriteOwners(func(owner string) string { return owner[:len(owner)/8*8] })
	}},
}

// unenforcedTTLLimit reports a MaxTTL, but accepts longer terms.
type unenforcedTTLLimit struct{ backend.Backend }

func (unenforcedTTLLimit) MaxTTL() time.Duration { return time.Minute }

func TestMaxTokenCaseIsSkippedOnASharedStore(t *testing.T) {
	for name, view := range map[string]func(b backend.Backend, client int) backend.Backend{
		"one store": func(b backend.Backend, _ int) backend.Backend { return b },
		"one counter for separate keys": func(b backend.Backend, client int) backend.Backend {
			return backend.Wrap(b, backend.Prefix(fmt.Sprint(client)))
		},
	} {
		var largest backend.Token
		r := recordRun(t, func(t testing.TB) {
			store := memory.New(nil)
			clients := 0
			suite.Check(t, suite.Harness{New: func(testing.TB) backend.Backend {
				clients++
				return view(sharedCounterBackend{store, &largest}, clients)
			}}, "edge/token")
		})
		if r.failed || !strings.HasPrefix(r.String(), "not applicable") || largest > backend.MaxToken/8*7 {
			t.Errorf("%s: the tokens have reached %d\n%s", name, largest, r)
		}
	}
}

// sharedCounterBackend takes the tokens of all keys from one counter.
type sharedCounterBackend struct {
	backend.Backend
	last *backend.Token
}

func (c sharedCounterBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	want.Token = max(want.Token, *c.last+1)
	got, err := c.Backend.Acquire(ctx, want)
	if err == nil {
		*c.last = got.Token
	}
	return got, err
}

func TestLargestTokenPassesSilently(t *testing.T) {
	if r := recordCase(t, faultyHarness(nil), "edge/token"); r.String() != "" {
		t.Error(r)
	}
}
