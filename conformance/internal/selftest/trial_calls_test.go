package selftest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// doubleReleaseLayer sends a Release again if the first copy has worked, as after a slow answer.
type doubleReleaseLayer struct{ *backend.Stack }

func (b doubleReleaseLayer) Release(ctx context.Context, held backend.Lease) error {
	if err := b.Stack.Release(ctx, held); err != nil {
		return err
	}
	time.Sleep(time.Microsecond) // a waiter takes the key
	if err := b.Stack.Release(context.WithoutCancel(ctx), held); err != nil {
		return backend.Repeated(err)
	}
	return nil
}

func TestRepeatedReleaseMayFindTheNextOwner(t *testing.T) {
	effort.Long(t, "the suite with calls that are repeated")
	suite.Run(t, suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend {
		return doubleReleaseLayer{backend.Resolve(memory.New(nil))}
	}})
}
