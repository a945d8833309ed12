//go:build unix

package main

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestFileLockExcludesUntilItsHolderEnds(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	flags := []string{"--backend", "file://" + filepath.Join(dir, "locks")}
	file := filepath.Join(dir, "pid")
	holder := startDmutex(t, runArgs(flags, append([]string{"a"}, nestedShellsJob(file)...)...)...)
	awaitShellPIDs(t, file)
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(75, "")
	startDmutex(t, runArgs(flags, "-n", "b", "--", "true")...).wantExit(0, "")
	next := startDmutex(t, runArgs(flags, "a", "--", "sh", "-c", "exit 3")...)

	holder.signal(syscall.SIGKILL)
	next.wantExit(3, "")

	daemon := filepath.Join(dir, "daemon")
	startDmutex(t, runArgs(flags, "a", "--", "sh", "-c", "sleep 600 >/dev/null 2>&1 & echo $! >"+daemon)...).wantExit(0, "")
	defer signalPID(awaitFile(t, daemon), syscall.SIGKILL)
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(0, "")
}

func TestRunRefusesAnInvalidLockFolder(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	startDmutex(t, "run", "--backend", "file://"+file, "a", "--", "true").wantExit(69, "file locks need a folder")
	startDmutex(t, "run", "--backend", "file://host/a", "a", "--", "true").wantExit(64, "write file:///path")
	startDmutex(t, "run", "--backend", "file://"+file+"#2", "a", "--", "true").wantExit(64, "write %23")
	startDmutex(t, "run", "--backend", "file:///a", "--backend", "file:///b", "a", "--", "true").wantExit(64, "several folders")
	startDmutex(t, "run", "--local", "--backend", "file:///a", "a", "--", "true").wantExit(64, "choose one")
}

func TestStatusAndListCreateNoFolder(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "locks")
	flags := []string{"--backend", "file://" + dir}
	startCommand(t, "status", flags, "a").wantExit(0, dir+" does not exist")
	startCommand(t, "list", flags).wantExit(0, dir+" does not exist")
	if _, err := os.Stat(dir); err == nil {
		t.Fatal("looking has created the folder")
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	startCommand(t, "status", flags, "a").wantExit(0, "")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("got %v, %v, want an empty folder", files, err)
	}
}
