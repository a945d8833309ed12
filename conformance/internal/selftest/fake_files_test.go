package selftest_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// fileStore keeps each record in a file. Unlike the simulated stores' calls, its calls take real
// time even in a synctest bubble.
type fileStore struct{ dir string }

func (s fileStore) path(key string) string {
	return filepath.Join(s.dir, fmt.Sprintf("%x", sha256.Sum256([]byte(key))))
}

func (s fileStore) Get(ctx context.Context, key string) (cas.Entry, error) {
	if err := ctx.Err(); err != nil {
		return cas.Entry{}, err
	}
	now := time.Now()
	text, err := os.ReadFile(s.path(key))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	version, data, _ := bytes.Cut(text, []byte("\n"))
	return cas.Entry{Version: string(version), Data: data, Earliest: now, Latest: now}, err
}

// Swap writes the new record into a file that only one caller can create, and renames that file.
func (s fileStore) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	draft, err := createExclusive(ctx, s.path(key)+".new")
	if err != nil {
		return "", err
	}
	next := rand.Text()
	e, err := s.Get(ctx, key)
	if err == nil && e.Version != version {
		err = cas.ErrConflict
	}
	if err == nil {
		_, err = fmt.Fprintf(draft, "%s\n%s", next, data)
	}
	if err = errors.Join(err, draft.Close()); err != nil {
		return "", errors.Join(err, os.Remove(draft.Name()))
	}
	return next, os.Rename(draft.Name(), s.path(key))
}

// createExclusive waits until there is no such file, and creates it.
func createExclusive(ctx context.Context, path string) (*os.File, error) {
	for {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if !errors.Is(err, fs.ErrExist) {
			return f, err
		}
		if !sleep.For(ctx, 200*time.Microsecond) {
			return nil, ctx.Err()
		}
	}
}

func fileHarness(dir string) suite.Harness {
	open := func(t testing.TB) backend.Backend {
		b, err := cas.New(fileStore{dir}, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = b.Close(context.Background()) })
		return b
	}
	return suite.Harness{New: open, Peer: func(t testing.TB, _ backend.Backend) backend.Backend { return open(t) }}
}

func TestFiles(t *testing.T) {
	effort.Long(t, "the suite on a store of files in real time")
	suite.Run(t, fileHarness(t.TempDir()))
}

func TestFilesInBubbles(t *testing.T) {
	effort.Long(t, "the suite on a store of files")
	h := fileHarness(t.TempDir())
	h.Around = synctest.Test
	suite.Run(t, h)
}
