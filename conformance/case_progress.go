package conformance

import (
	"errors"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/progress"
)

// progressChecks has a case for each load. Its figures go into the report and fail nothing, since
// the contract promises neither an order of the waiters nor wake-ups.
func progressChecks() (all []check) {
	for _, load := range progress.Loads() {
		if load.Heavy { // it measures the sessions, and not the backend
			continue
		}
		all = append(all, check{
			id:   "progress/" + strings.ReplaceAll(load.Name, " ", "-"),
			law:  1,
			rule: fmt.Sprintf("Sessions exclude each other under the load %q.", load.Name),
			run:  func(t *trial) { measureProgress(t, load) },
		})
	}
	return all
}

// loadFigures are the figures of progress under one load.
type loadFigures struct {
	Load  string  `json:"load"`
	Idle  float64 `json:"idle"`             // from 0 to 1
	Share float64 `json:"worst_share"`      // from 0 to 1
	Calls float64 `json:"calls_per_second"` // of the backend, whatever it sends for them
	Lost  int     `json:"lost_locks"`
}

func measureProgress(t *trial, load progress.Load) {
	if !t.virtual {
		t.end(needsField("Harness.Around"))
	}
	figures, err := progress.Run(t.Context(), load, func(p *progress.Process) (backend.Backend, error) {
		client := raw(t.b)
		if t.h.Peer != nil {
			client = t.h.Peer(t.TB, client)
		}
		return backend.Wrap(p.Remote(client), backend.Prefix(t.key)), nil // others may use the store too
	})
	if errors.Is(err, progress.ErrOverlap) {
		t.Fatalf("%v", err)
	}
	if err != nil {
		t.notChecked(err.Error())
	}
	t.seen.progress = &loadFigures{load.Name, figures.Idle, figures.Share, figures.Requests, figures.Lost}
}

func printProgress(b *strings.Builder, all []loadFigures) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintf(b, "\n  %-26s %9s %12s %8s %11s\n", "progress under load", "idle lock", "worst share", "calls/s", "lost locks")
	for _, f := range all {
		fmt.Fprintf(b, "  %-26s %7.0f %% %10.0f %% %8.1f %11d\n", f.Load, 100*f.Idle, 100*f.Share, f.Calls, f.Lost)
	}
}
