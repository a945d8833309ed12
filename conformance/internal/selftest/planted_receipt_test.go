package selftest_test

import (
	"context"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// valueless ends with its context, and hides its values.
type valueless struct{ context.Context }

func (valueless) Value(any) any { return nil }

var dropsValues = hook(func(ctx context.Context, c backend.Call) (backend.Reply, error) { return c.Next(valueless{ctx}) })

var receiptFaults = []planted{
	{fault: "a look at the key after it was freed", id: "receipt/gone", plant: func(f *faulty) {
		f.release = func(ctx context.Context, held backend.Lease) error {
			_ = f.Backend.Release(valueless{ctx}, held)
			return f.Backend.Release(ctx, held)
		}
	}},
	{fault: "a client library's retry that is not counted", id: "receipt/lost-reply", layer: hook(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease && c.Token() != 0 {
			if reply, err := c.Next(valueless{ctx}); err == nil {
				return reply, nil
			}
		}
		return c.Next(ctx)
	})},
}

func newHidingReceipts(testing.TB) backend.Backend {
	return backend.Wrap(memory.New(nil), backend.Prefix("a/"), dropsValues, backend.Prefix("b/"))
}

func TestReportNamesTheLayerThatHidesALostKey(t *testing.T) {
	out, passed := guestCases(t, "/^receipt$/^gone$", "hides receipts")
	if want := "lost key     hidden by layer 2 from the outside"; !passed || !strings.Contains(out, want) {
		t.Errorf("passed: %v; it should say %q\n%s", passed, want, out)
	}
}
