package backend_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

func ExamplePrefix() {
	ctx := context.Background()
	shared := memory.New(nil)
	billing := backend.Wrap(shared, backend.Prefix("billing/"))
	sales := backend.Wrap(shared, backend.Prefix("sales/"))

	report := backend.Lease{Key: "report", Owner: "a", TTL: time.Second}
	_, err := billing.Acquire(ctx, report)
	fmt.Println(err)
	report.Owner = "b"
	_, err = sales.Acquire(ctx, report) // a different lock
	fmt.Println(err)
	report.Owner = "c"
	_, err = billing.Acquire(ctx, report)
	fmt.Println(err)
	// Output:
	// <nil>
	// <nil>
	// acquire "report": held by another
}

func TestPrefixConformance(t *testing.T) {
	effort.Full(t, "the suite through layers")
	for name, inner := range map[string]func(backend.Backend) backend.Backend{
		"with Wait": func(b backend.Backend) backend.Backend { return b },
		"without":   func(b backend.Backend) backend.Backend { return struct{ backend.Backend }{b} },
	} {
		t.Run(name, func(t *testing.T) {
			conformance.Run(t, conformance.Harness{
				New:    func(testing.TB) backend.Backend { return backend.Wrap(inner(memory.New(nil)), backend.Prefix("app/")) },
				Around: synctest.Test,
			})
		})
	}
}

// The text and the fields of an error show the caller's key, however the backend has wrapped the
// error.
func TestPrefixIsNotInErrors(t *testing.T) {
	lease := backend.Lease{Key: "report", Owner: "a", TTL: time.Second}
	inner := &backend.Error{Op: "acquire", Key: `a"b/report`, Err: backend.ErrHeld}
	for _, cause := range []error{
		inner,
		fmt.Errorf("%w, after: %w", context.Canceled, inner),
		&backend.QuorumError{Op: "acquire", Key: inner.Key, Need: 2, Verdict: backend.ErrHeld, Nodes: []error{inner, inner, nil}},
	} {
		server := backendtest.New(memory.New(nil))
		server.OnAcquire(func(_ context.Context, want backend.Lease) (backend.Lease, error) {
			if want.Key != inner.Key {
				t.Errorf("the backend was asked for %q", want.Key)
			}
			return backend.Lease{}, cause
		})
		b := backend.Wrap(server, backend.Prefix(`a"b/`))
		_, err := b.Acquire(t.Context(), lease)
		if !errors.Is(err, backend.ErrHeld) || strings.Contains(err.Error(), "b/") || !strings.Contains(err.Error(), `"report"`) {
			t.Errorf("%v", err)
		}
		var e *backend.Error
		var q *backend.QuorumError
		if errors.As(err, &q) {
			if q.Key != "report" {
				t.Errorf("%T has the key %q", q, q.Key)
			}
		} else if !errors.As(err, &e) || e.Key != "report" {
			t.Errorf("%T has no or another key: %v", e, err)
		}
	}
	if inner.Key != `a"b/report` {
		t.Errorf("the backend's own error was changed: %v", inner)
	}
}

// Prefix refuses bad input before anything is sent, and the error names the invalid field.
func TestPrefixRefusesBadInput(t *testing.T) {
	server := backendtest.New(memory.New(nil))
	for _, c := range []struct{ prefix, key, want string }{
		{"app/", "", "invalid Key: it is empty"},
		{"a\x00b", "k", "invalid Prefix: it leads to a key that contains a NUL byte"},
		{strings.Repeat("p", backend.MaxKey), "k", "invalid Prefix: it leads to a key that has 1088 bytes, more than 1024"},
	} {
		b := backend.Wrap(server, backend.Prefix(c.prefix))
		var invalid *backend.InvalidError
		_, err := b.Acquire(t.Context(), backend.Lease{Key: c.key, Owner: "a", TTL: time.Second})
		if !errors.As(err, &invalid) || err.Error() != c.want {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
	if calls := server.Calls(); len(calls) > 0 {
		t.Errorf("the backend was called: %v", calls)
	}
}
