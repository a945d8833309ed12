package filelock

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// These are files of the key "a", which every later version has to read. Their token is far above
// any that comes from a clock.
const (
	storedName  = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb.lock"
	storedToken = 4000000000000000
	storedState = "    4000000000000000        4102444800000\n"

	// storedWriter has the format of commit 2d45637.
	storedWriter = storedState + `{"host":"web1","pid":7,"label":"report"}` + "\n"

	// storedReader has the format of commit 8b9103b.
	storedReader = storedState + `{"host":"web1","pid":7,"label":"report","key":"YQ==","run":"2026-12-27T13:58:28Z","first":true}` + "\n"
)

// putFile writes a file, and keeps it locked until it is closed, as its holder would.
func putFile(t *testing.T, path, text string, kind lockKind) *lockedFile {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := openAndLock(path, kind)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func TestStoredFilesAreRead(t *testing.T) {
	for name, readers := range map[string]int{"a writer": 0, "a reader": 1} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, storedName)
			var locked []*lockedFile
			if readers == 0 {
				locked = append(locked, putFile(t, path, storedWriter, exclusive))
			} else {
				locked = append(locked, putFile(t, path, storedWriter, shared), putFile(t, path+".v1.reader0", storedReader, exclusive))
			}

			writer := newFakeProcess(t, dir, false)
			if writer.tryAcquire() {
				t.Fatal("the lock has two holders")
			}
			seen, err := writer.Inspect(t.Context(), "a")
			by := backend.Holder{Host: "web1", PID: 7, Label: "report"}
			if err != nil || !seen.Held || seen.Token != storedToken || seen.Readers != readers || seen.Left < time.Hour || seen.Holder == nil || *seen.Holder != by {
				t.Errorf("got %+v by %+v and %v, want the stored hold", seen, seen.Holder, err)
			}

			for _, f := range locked {
				f.Close()
			}
			if !writer.tryAcquire() || writer.lease.Token != storedToken+1 {
				t.Errorf("got the token %d for a free lock, want %d", writer.lease.Token, storedToken+1)
			}
		})
	}
}

func TestStoredTurnstileKeepsReadersOut(t *testing.T) {
	path := filepath.Join(t.TempDir(), storedName)
	if err := os.WriteFile(path+".v1.door", []byte("                   0        4102444800000\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := lockToRead(path, "a", time.UnixMilli(4102444800000-500)); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("got %v, want ErrHeld", err)
	}
}
