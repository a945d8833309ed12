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

// RandomRepeat repeats every third call.
func RandomRepeat(r *rand.Rand) Repeat {
	return OneOf(r, Once, Once, Once, Once, WithNewContext, WithSameContext)
}

// OneOf returns one of the values.
func OneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// Without returns the variants of step that each of the edits makes, if the edit changes anything.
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

// CallContext returns the context for a call, which has the values of ctx but outlasts it. The caller
// cancels it when the call has returned, so that nothing that has to last can depend on it.
func CallContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
}

// Overloaded reports whether err says that the store is full, throttles its clients or can't keep up.
// That breaks no rule.
func Overloaded(ctx context.Context, err error) bool {
	marked := backend.WrapError(ctx, "", "", "", err) // a cas.Store need not mark the network's errors
	return errors.Is(marked, backend.ErrUnavailable) || errors.Is(marked, backend.ErrFull)
}
