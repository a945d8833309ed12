package fencing_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/retry"
)

// newTokenlessBackend returns a backend that has neither tokens nor Wait.
func newTokenlessBackend() backend.Backend { return backendtest.Tokenless(memory.New(nil)) }

// newTokenlessWaiter returns a backend that has Wait but no tokens.
func newTokenlessWaiter() backend.Backend {
	return backendtest.Waiting{Double: backendtest.Tokenless(memory.New(nil))}
}

func TestConformance(t *testing.T) {
	backends := map[string]func() backend.Backend{
		"tokenless":        newTokenlessBackend,
		"tokenless waiter": newTokenlessWaiter,
		"fenced already":   func() backend.Backend { return memory.New(nil) },
	}
	layers := map[string]func(fence backend.Middleware) []backend.Middleware{
		"alone": func(fence backend.Middleware) []backend.Middleware { return []backend.Middleware{fence} },
		"retry outside": func(fence backend.Middleware) []backend.Middleware {
			return []backend.Middleware{unlimitedRetries(), fence}
		},
		"retry inside": func(fence backend.Middleware) []backend.Middleware {
			return []backend.Middleware{fence, unlimitedRetries()}
		},
	}
	short := map[string]string{"tokenless": "alone", "tokenless waiter": "retry outside", "fenced already": "retry inside"}
	for over, makeBackend := range backends {
		for how, stack := range layers {
			if !effort.IsLong() && short[over] != how {
				continue
			}
			t.Run(over+"/"+how, func(t *testing.T) {
				if how != "alone" {
					effort.Full(t, "the suite through layers")
				}
				conformance.Run(t, conformance.Harness{
					New: func(testing.TB) backend.Backend {
						return backend.Wrap(makeBackend(), stack(fencing.Middleware(fencing.NewCounter(0)))...)
					},
					Around: synctest.Test,
				})
			})
		}
	}
}

// The suite runs with two processes that share one store and a slow Source.
func TestConformanceOfTwoProcesses(t *testing.T) {
	effort.Full(t, "the suite through layers")
	type client struct {
		backend.Backend
		store  backend.Backend
		source fencing.Source
	}
	open := func(store backend.Backend, s fencing.Source) backend.Backend {
		return &client{fencing.Middleware(s)(store), store, s}
	}
	conformance.Run(t, conformance.Harness{
		New: func(t testing.TB) backend.Backend {
			// The layer abandons the draw of a cancelled call, which has to end before the bubble does.
			t.Cleanup(func() { time.Sleep(3 * time.Millisecond) })
			return open(newTokenlessBackend(), slowSource{fencing.NewCounter(0), time.Millisecond})
		},
		Peer: func(_ testing.TB, b backend.Backend) backend.Backend {
			c := b.(*client)
			return open(c.store, c.source)
		},
		Around: synctest.Test,
	})
}

func unlimitedRetries() backend.Middleware { return retry.Middleware(retry.Constant(time.Millisecond)) }

// slowSource sleeps before and after it draws a token.
type slowSource struct {
	fencing.Source
	pause time.Duration
}

func (s slowSource) Next(ctx context.Context, key string, floor fencing.Token) (fencing.Token, error) {
	time.Sleep(s.pause)
	defer time.Sleep(s.pause)
	return s.Source.Next(ctx, key, floor)
}
