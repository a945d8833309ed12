//go:build unix

package main

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestLocksOfOneMachine(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	flags := []string{"--backend", "file://" + filepath.Join(dir, "locks")}
	file := filepath.Join(dir, "pid")
	holder := start(t, run(flags, append([]string{"a"}, tree(file)...)...)...)
	awaitTree(t, file)
	start(t, run(flags, "-n", "a", "--", "true")...).want(75, "")
	start(t, run(flags, "-n", "b", "--", "true")...).want(0, "")
	next := start(t, run(flags, "a", "--", "sh", "-c", "exit 3")...)

	holder.signal(syscall.SIGKILL)
	next.want(3, "")

	daemon := filepath.Join(dir, "daemon")
	start(t, run(flags, "a", "--", "sh", "-c", "sleep 600 >/dev/null 2>&1 & echo $! >"+daemon)...).want(0, "")
	defer kill(awaitFile(t, daemon), syscall.SIGKILL)
	start(t, run(flags, "-n", "a", "--", "true")...).want(0, "")
}

func TestFolderOfLocksThatCannotBe(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	start(t, "run", "--backend", "file://"+file, "a", "--", "true").want(69, "file locks need a folder")
	start(t, "run", "--backend", "file://host/a", "a", "--", "true").want(64, "write file:///path")
	start(t, "run", "--backend", "file://"+file+"#2", "a", "--", "true").want(64, "write %23")
	start(t, "run", "--backend", "file:///a", "--backend", "file:///b", "a", "--", "true").want(64, "several folders")
	start(t, "run", "--local", "--backend", "file:///a", "a", "--", "true").want(64, "choose one")
}

func TestLookingCreatesNoFolder(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "locks")
	flags := []string{"--backend", "file://" + dir}
	verb(t, "status", flags, "a").want(0, dir+" does not exist")
	verb(t, "list", flags).want(0, dir+" does not exist")
	if _, err := os.Stat(dir); err == nil {
		t.Fatal("looking has created the folder")
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	verb(t, "status", flags, "a").want(0, "")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("got %v, %v, want an empty folder", files, err)
	}
}
