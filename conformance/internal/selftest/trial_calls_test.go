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

// doubleReleaseLayer resends each successful Release, as a client does if the answer is slow.
type doubleReleaseLayer struct{ *backend.Stack }

func (b doubleReleaseLayer) Release(ctx context.Context, held backend.Lease) error {
	if err := b.Stack.Release(ctx, held); err != nil {
		return err
	}
	time.Sleep(time.Microsecond) // give a waiter time to take the key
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
