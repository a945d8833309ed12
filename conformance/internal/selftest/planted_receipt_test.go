package selftest_test

import (
	"context"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// valuelessContext keeps the cancellation of a context, but hides its values.
type valuelessContext struct{ context.Context }

func (valuelessContext) Value(any) any { return nil }

var dropsContextValues = hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) { return c.Next(valuelessContext{ctx}) })

var receiptFaults = []plantedFault{
	{fault: "a look at the key after it was freed", id: "receipt/gone", plant: func(f *faultyBackend) {
		f.release = func(ctx context.Context, held backend.Lease) error {
			_ = f.Backend.Release(valuelessContext{ctx}, held)
			return f.Backend.Release(ctx, held)
		}
	}},
	{fault: "a client library's retry that is not counted", id: "receipt/lost-reply", layer: hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease && c.Token() != 0 {
			if reply, err := c.Next(valuelessContext{ctx}); err == nil {
				return reply, nil
			}
		}
		return c.Next(ctx)
	})},
}

func newReceiptDroppingBackend(testing.TB) backend.Backend {
	return backend.Wrap(memory.New(nil), backend.Prefix("a/"), dropsContextValues, backend.Prefix("b/"))
}

func TestReportNamesTheLayerThatHidesALostKey(t *testing.T) {
	out, passed := runCasesInChild(t, "/^receipt$/^gone$", "hides receipts")
	if want := "lost key     hidden by layer 2 from the outside"; !passed || !strings.Contains(out, want) {
		t.Errorf("passed: %v; it should say %q\n%s", passed, want, out)
	}
}
