package endtoend

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// layerStacks returns each layer alone, and all of them together.
func layerStacks(t *testing.T) map[string][]backend.Middleware {
	again := retry.Middleware(retry.FullJitter(time.Millisecond, 50*time.Millisecond))
	fenced := fencing.Middleware(fencing.NewCounter(0))
	measured, err := telemetry.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	logged := telemetry.Log(slog.New(slog.DiscardHandler))
	return map[string][]backend.Middleware{
		"retry":     {again},
		"fencing":   {fenced},
		"telemetry": {measured.Middleware},
		"log":       {logged},
		"all":       {logged, measured.Middleware, again, fenced},
	}
}

// The contract holds through every layer, over every kind of backend.
func TestConformanceThroughLayers(t *testing.T) {
	effort.Full(t, "the suite through layers")
	for name, ms := range layerStacks(t) {
		if !effort.IsLong() && name != "all" {
			continue
		}
		t.Run(name+"/memory", func(t *testing.T) {
			h := layeredHarness(ms, func(testing.TB) backend.Backend { return memory.New(nil) })
			h.Around = synctest.Test
			conformance.Run(t, h)
		})
		t.Run(name+"/quorum of memory", func(t *testing.T) {
			h := layeredHarness(ms, newMemoryQuorum)
			h.Around = synctest.Test
			conformance.Run(t, h)
		})
	}
}

// On real servers, the suite runs through each layer and through all of them. Layers behave alike
// on every server, so the combinations are spread over the flavours, on one node and on five.
// Fencing alone runs over a backend without tokens, and takes its tokens from the server.
func TestConformanceThroughLayersOnServers(t *testing.T) {
	effort.Long(t, "the suite with every option and client")
	t.Parallel()
	stacks := map[redistest.Flavour]map[int][]string{
		redistest.Redis7:  {1: {"retry", "log"}, 5: {"all"}},
		redistest.Redis8:  {1: {"all"}, 5: {"fencing"}},
		redistest.Valkey9: {1: {"fencing", "telemetry"}},
	}
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		t.Parallel()
		for nodes, names := range stacks[f] {
			servers := redistest.StartStore(t, f, nodes)
			for _, name := range names {
				t.Run(fmt.Sprint(name, " ", nodes), func(t *testing.T) {
					h := layeredHarness(layerStacks(t)[name], func(t testing.TB) backend.Backend { return openBackend(t, servers) })
					if name == "fencing" {
						h = fencedPlainHarness(t, servers)
					}
					h.Peer = func(t testing.TB, _ backend.Backend) backend.Backend { return h.New(t) }
					conformance.Run(t, h)
				})
			}
		}
	})
}

func fencedPlainHarness(t *testing.T, servers []*redistest.Server) conformance.Harness {
	tokens, err := redis.NewTokens(servers[0].Client())
	if err != nil {
		t.Fatal(err)
	}
	return layeredHarness([]backend.Middleware{fencing.Middleware(tokens)}, func(t testing.TB) backend.Backend {
		return openBackendWith(t, servers, redis.Options{Plain: true, Unguarded: true})
	})
}

func layeredHarness(ms []backend.Middleware, open func(t testing.TB) backend.Backend) conformance.Harness {
	return conformance.Harness{New: func(t testing.TB) backend.Backend { return backend.Wrap(open(t), ms...) }}
}

func newMemoryQuorum(t testing.TB) backend.Backend {
	q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := q.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return q
}
