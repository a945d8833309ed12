package model

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Repeat says whether a step makes its call a second time.
type Repeat int

const (
	Once Repeat = iota
	WithNewContext
	WithSameContext
)

// RandomRepeat chooses a Repeat so that one call in three is repeated.
func RandomRepeat(r *rand.Rand) Repeat {
	return OneOf(r, Once, Once, Once, Once, WithNewContext, WithSameContext)
}

// OneOf returns one of the values at random.
func OneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// Without applies each edit to a copy of step, and returns the copies that have changed.
func Without[S comparable](step S, edits ...func(*S)) (variants []S) {
	for _, edit := range edits {
		variant := step
		edit(&variant)
		if variant != step {
			variants = append(variants, variant)
		}
	}
	return variants
}

// callTimeout is the time after which a call's context ends.
const callTimeout = 10 * time.Second

// CallContext returns a context with the values of ctx, but not its cancellation. The caller
// cancels the new context after the call, to expose a backend that uses it for background work.
func CallContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
}

// Overloaded reports whether err says that the store is full, throttles its clients or can't keep
// up. That breaks no rule.
func Overloaded(ctx context.Context, err error) bool {
	marked := backend.WrapError(ctx, "", "", "", err) // a cas.Store need not mark network errors
	return errors.Is(marked, backend.ErrUnavailable) || errors.Is(marked, backend.ErrFull)
}
