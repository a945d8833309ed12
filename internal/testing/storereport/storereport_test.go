package storereport

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

func TestReportIsStoredUnderItsName(t *testing.T) {
	effort.Full(t, "the stored reports")
	dir := t.TempDir()
	t.Setenv("DISTMUTEX_REPORTS", dir)
	t.Run("suite", func(t *testing.T) {
		conformance.Run(t, conformance.Harness{
			New:    func(testing.TB) backend.Backend { return memory.New(nil) },
			Around: synctest.Test,
			Dir:    Dir(t, "memory"),
		})
	})
	page, err := os.ReadFile(filepath.Join(dir, "memory.txt"))
	if err != nil || !bytes.HasSuffix(page, []byte("](memory.txt)\n")) {
		t.Errorf("got %q and the error %v, want a report whose badge links to it", page, err)
	}
	if !bytes.Contains(page, []byte(" cases kept, ")) || bytes.Contains(page, []byte("seed")) {
		t.Errorf("got %q, want the totals without the run's seed", page)
	}
	if regexp.MustCompile(`\d{4}-\d\d-\d\d`).Match(page) {
		t.Errorf("got %q, want no date", page)
	}
}

func TestIncompleteReportIsNotStored(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(
		os.WriteFile("run.json", []byte(`{"verdict":"incomplete"}`), 0o644),
		os.WriteFile("run.txt", []byte("a page"), 0o644),
		copyIfPassed("run", "store.txt"),
	)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat("store.txt"); err == nil {
		t.Error("the report was stored")
	}
}
