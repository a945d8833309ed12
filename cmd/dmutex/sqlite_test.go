//go:build unix

package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// filesIn returns the content of each file in dir, by name. It omits the content of the -shm file,
// since readers record their position there.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		if all[e.Name()] = string(content); strings.HasSuffix(e.Name(), "-shm") {
			all[e.Name()] = ""
		}
	}
	return all
}

func TestStatusAndListLeaveSQLiteFilesUnchanged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "locks.db")
	flags := []string{"--backend", "sqlite:" + file}
	look := func(flags []string, said, state string) {
		t.Helper()
		before, p := filesIn(t, dir), startCommand(t, "status", flags, "a")
		if p.wantExit(0, said); !strings.HasPrefix(p.stdout.String(), "a  "+state) {
			t.Errorf("got %q, want %s", &p.stdout, state)
		}
		startCommand(t, "list", flags).wantExit(0, said)
		if after := filesIn(t, dir); !maps.Equal(before, after) {
			t.Errorf("looking has changed the files %v, to %v", slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after)))
		}
	}
	look(flags, file+" does not exist", "free")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	look(flags, "the table distmutex_locks in "+file+" does not exist", "free")

	// Kill the holder, so that its lock is recorded only in SQLite's -wal file.
	startDmutex(t, runArgs(flags, "--ttl", "10m", "a", "--", "sh", "-c", "kill -9 $PPID")...).awaitExitCode()
	look(flags, "", "held")
	link := filepath.Join(t.TempDir(), "link.db")
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	look([]string{"--backend", "sqlite:" + link}, "", "held")

	startDmutex(t, runArgs(flags, "b", "--", "true")...).wantExit(0, "")
	if files := filesIn(t, dir); len(files) != 1 {
		t.Fatalf("got %v, want the database alone", slices.Sorted(maps.Keys(files)))
	}
	look(flags, "", "held")
	startCommand(t, "status", []string{"--backend", "sqlite:" + filepath.Join(dir, "missing", "locks.db")}, "a").wantExit(69, "the folder of the database")
}
