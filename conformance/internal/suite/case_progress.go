package suite

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
	"github.com/distmutex/distmutex/internal/testing/progress"
)

// progressChecks returns a case for each load. The measurements are reported but never fail a case,
// since the contract promises neither an order of the waiters nor wake-ups.
func progressChecks() (all []check) {
	for _, load := range progress.Loads() {
		if load.Heavy { // skip heavy loads, which measure the sessions, not the backend
			continue
		}
		all = append(all, check{
			id:   "progress/" + strings.ReplaceAll(load.Name, " ", "-"),
			law:  lawExclusion,
			rule: fmt.Sprintf("Sessions exclude each other under the load %q.", load.Name),
			run:  func(t *trial) { measureProgress(t, load) },
		})
	}
	return all
}

func measureProgress(t *trial, load progress.Load) {
	if !t.virtual {
		t.end(report.NeedsField("Harness.Around"))
	}
	counted := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		defer t.loadCalls.Add(1)
		return c.Next(ctx)
	}})
	figures, err := progress.Run(t.Context(), load, func(p *progress.Process) (backend.Backend, error) {
		client := unrecorded(t.b)
		if t.h.Peer != nil {
			client = t.h.Peer(t.TB, client)
		}
		// Use a prefix, since others may use the store too.
		return backend.Wrap(p.Remote(client), counted, backend.Prefix(t.key)), nil
	})
	if errors.Is(err, progress.ErrOverlap) {
		t.provenFatalf("%v", err)
	}
	if err != nil {
		t.notChecked(err.Error())
	}
	t.seen.Progress = &report.LoadFigures{
		Load:  load.Name,
		Idle:  figures.Idle,
		Share: figures.Share,
		Calls: figures.Requests,
		Lost:  figures.Lost,
	}
}
