package selftest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

func TestHintIsGivenOnlyForTheCheckOfItsCase(t *testing.T) {
	effort.Full(t, "the hints on planted faults")
	failsToPrepare := faultyHarness(func(f *faultyBackend) {
		f.acquire = func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, errors.New("syntax error")
		}
	})
	hasHint := func(r *recorder) bool { return strings.Contains(r.String(), "hint: ") }
	for _, id := range []string{
		"acquire/start", "acquire/repeat", "exclusion/one-holder", "renew/foreign", "renew/repeat", "owners/whole", "tokens/over-release",
		"cancel/dead-context", "cancel/renew", "release/foreign", "release/repeat", "release/after-renewal", "expiry/calls", "expiry/retaken",
		"churn/cancels", "cancel/abandoned", "share/after-writer", "share/writer-leaves", "keys/collisions", "edge/token",
		"errors/kinds", "errors/text", "lost/unavailable", "renew/longer", "renew/ends", "crash/holds", "crash/tokens", "forget/tokens",
	} {
		if r := recordCase(t, failsToPrepare, id); hasHint(r) {
			t.Errorf("%s gives a hint on an Acquire that always fails\n%s", id, r)
		}
		drawsHint := func(p plantedFault) bool { return p.id == id && hasHint(recordCase(t, p.harness(), id)) }
		if !slices.ContainsFunc(allPlantedFaults(), drawsHint) {
			t.Errorf("no planted fault draws the hint of %s", id)
		}
	}
}

func TestGrantDuringACrashIsNotBlamedOnDurability(t *testing.T) {
	failsOpen := simHarness(*clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, errDown) {
				return l, nil
			}
			return got, err
		})
	}))
	if out := recordCase(t, failsOpen, "crash/holds").String(); !strings.Contains(out, "during the crash") || strings.Contains(out, "durable") {
		t.Errorf("want a failure during the crash, and no advice on durability\n%s", out)
	}
}
