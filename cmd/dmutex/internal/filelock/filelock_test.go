package filelock_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/filelock"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/receipt"
)

func mustOpen(t testing.TB, dir string) backend.Backend {
	b, err := filelock.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close(t.Context()) })
	return b
}

func TestConformance(t *testing.T) {
	dir := t.TempDir()
	conformance.Run(t, conformance.Harness{
		New:    func(t testing.TB) backend.Backend { return mustOpen(t, dir) },
		Peer:   func(t testing.TB, _ backend.Backend) backend.Backend { return mustOpen(t, dir) },
		Server: "files",
		Faults: conformance.Faults{
			Forget: func(t testing.TB, _ backend.Backend) {
				files, err := filepath.Glob(filepath.Join(dir, "*.lock"))
				if err != nil || len(files) == 0 {
					t.Fatalf("no file is there to be deleted (%v)", err)
				}
				for _, f := range files {
					if err := os.Remove(f); err != nil {
						t.Fatal(err)
					}
				}
			},
			// There is neither a server nor a network.
			NotApplicable: []string{"LoseReply", "Hold", "Delay", "CutOff", "Pause", "Minority", "Crash", "MoveClock"},
		},
	})
}

func TestInspectSaysWhoHasTheLock(t *testing.T) {
	dir := t.TempDir()
	b, err := filelock.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(t.Context())
	if seen, err := b.Inspect(t.Context(), "a"); err != nil || seen.Held {
		t.Errorf("never locked: %+v, %v", seen, err)
	}
	l, err := b.Acquire(t.Context(), backend.Lease{Key: "a", Owner: "me", TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Describe(t.Context(), l, backend.Holder{Host: "ann", PID: 7}); err != nil {
		t.Fatal(err)
	}
	seen, err := mustOpen(t, dir).(*filelock.Backend).Inspect(t.Context(), "a")
	if err != nil || !seen.Held || seen.Token != l.Token || seen.Left > time.Minute || seen.Left < time.Second || seen.Holder == nil || seen.Holder.PID != 7 {
		t.Errorf("locked: %+v, %v", seen, err)
	}
	if err := b.Release(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	if seen, err := b.Inspect(t.Context(), "a"); err != nil || seen.Held {
		t.Errorf("released: %+v, %v", seen, err)
	}
}

func TestReleaseNoticesADeletedFile(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		dir := t.TempDir()
		b := mustOpen(t, dir)
		held, err := b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "a", TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		if deleted {
			if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
				t.Fatal(err)
			}
		}
		r := receipt.New(t.Context())
		if err := b.Release(r, held); err != nil || r.Gone() != deleted {
			t.Errorf("got %v and gone = %v, want nil and %v", err, r.Gone(), deleted)
		}
	}
}
