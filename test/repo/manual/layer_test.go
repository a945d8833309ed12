package manual_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/mutex"
)

func TestLayerRefusesAndLogs(t *testing.T) {
	var log strings.Builder
	b, logger := memory.New(nil), slog.New(slog.NewTextHandler(&log, nil))
	guard := backend.NewLayer(backend.Hooks{
		Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if c.Op == backend.OpAcquire && slices.Contains(c.Keys(), "system") {
				return backend.Reply{}, &backend.InvalidError{Field: "Key", Reason: "is reserved"}
			}
			reply, err := c.Next(ctx)
			logger.Info("lock call", "op", c.Op, "keys", c.Keys(), "error", err)
			return reply, err
		},
	})
	guarded := backend.Wrap(b, guard) // of several layers, the first is outermost
	s, err := mutex.NewSession(guarded, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, invalid := errors.AsType[*backend.InvalidError](s.Mutex("system").Lock(t.Context())); !invalid {
		t.Error("the reserved key was not refused")
	}
	if err := errors.Join(s.Mutex("report").Lock(t.Context()), s.Close(t.Context())); err != nil {
		t.Fatal(err)
	}
	if want := "op=acquire keys=[report]"; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &log)
	}

	conformance.RunLayer(t, guard, "system") // the keys that it must refuse, if any
}

func TestLayerRenames(t *testing.T) {
	acme := backend.NewLayer(backend.Hooks{
		Key:   func(key string) string { return "acme/" + key },
		Unkey: func(stored string) (string, bool) { return strings.CutPrefix(stored, "acme/") },
	})
	conformance.RunLayer(t, acme)
}

func TestLockWaitsOutALayerThatIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusals := 3
		busy := backend.NewLayer(backend.Hooks{
			Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
				if c.Op == backend.OpAcquire && refusals > 0 {
					refusals--
					return backend.Reply{}, backend.Unavailable(errors.New("busy"))
				}
				return c.Next(ctx)
			},
		})
		s, _ := mutex.NewSession(backend.Wrap(memory.New(nil), busy), nil)
		defer s.Close(t.Context())
		if err := s.Mutex("report").Lock(t.Context()); err != nil || refusals != 0 {
			t.Errorf("Lock returned %v with %d refusals left", err, refusals)
		}
	})
}
