package telemetry_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/telemetry"
)

// Revoking a lock records a span and logs a warning, whoever revokes it.
func TestRevokeRecordsASpanAndAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := newRig(t, nil)
		r.startSession(backend.Wrap(memory.New(nil), r.tel.Middleware, telemetry.Log(slog.New(slog.NewTextHandler(&log, nil)))), nil)
		r.mustLock()
		if err := r.session.Revoke(t.Context(), "k", 1); err != nil {
			t.Fatal(err)
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, ok, token 1",
			"acquire lock: 0s, ok, token 1, attempts 1",
			"hold lock < acquire lock: 9.897s, !lost, token 1, reason expired",
			"revoke lock: 10.101s, ok, token 1")
		if want := `level=WARN msg="distmutex: lock revoked" key=k duration=10.101s token=1`; !strings.Contains(log.String(), want) {
			t.Errorf("the log does not say %q:\n%s", want, &log)
		}
	})
}
