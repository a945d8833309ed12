package manual_test

import (
	"errors"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Two applications lock the same name on one server, and don't block each other.
func TestPrefixSeparatesApplications(t *testing.T) {
	b := memory.New(nil)
	billing := backend.Wrap(b, backend.Prefix("billing/"))

	lock := func(b backend.Backend, want error) {
		t.Helper()
		m, err := mutex.New(b, "report", nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.TryLock(t.Context()); !errors.Is(err, want) {
			t.Errorf("TryLock: %v, want %v", err, want)
		}
	}
	lock(b, nil)
	lock(billing, nil)
	lock(billing, mutex.ErrHeld)
}
