package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"unicode/utf8"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/telemetry"
)

// rawLogHandler keeps the values of log records unescaped, as a bridge to OTLP gets them.
type rawLogHandler struct {
	slog.Handler
	text *strings.Builder
}

func (rawLogHandler) Enabled(context.Context, slog.Level) bool { return true }

func (l rawLogHandler) Handle(_ context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		fmt.Fprintln(l.text, a)
		return true
	})
	return nil
}

func TestAllThatIsExportedIsUTF8(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged, spans strings.Builder
		log := slog.New(rawLogHandler{text: &logged})
		r := newRig(t, &telemetry.Options{KeyOnMetrics: true})
		r.server.name = "node\xfd"
		r.startSession(backend.Wrap(r.server, r.tel.Middleware, telemetry.Log(log)), nil)
		m := r.session.Mutex("user/\xff\xfe")
		lockUnlock(t, t.Context(), m)
		refusal := errors.New("the server said \xfc")
		r.server.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, refusal })
		if err := m.TryLock(t.Context()); !errors.Is(err, refusal) {
			t.Errorf("got %v, want %v", err, refusal)
		}
		state := backend.NodeState{Name: r.server.name, Aside: true, Err: refusal}
		r.tel.OnNode(state)
		telemetry.LogNode(log)(state)

		synctest.Wait()
		for _, s := range r.spans.Ended() {
			fmt.Fprintln(&spans, s.Status().Description)
			for _, a := range s.Attributes() {
				fmt.Fprintln(&spans, a.Value.AsInterface())
			}
		}
		for name, text := range map[string]string{"spans": spans.String(), "metrics": strings.Join(r.metrics(), "\n"), "log": logged.String()} {
			if !utf8.ValidString(text) || !strings.Contains(text, `user/\xff\xfe`) || !strings.Contains(text, `node\xfd`) {
				t.Errorf("%s: got %q, want UTF-8 with the key and the node escaped", name, text)
			}
		}
	})
}
