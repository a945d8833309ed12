package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestBinariesScriptLeavesOtherFilesAlone(t *testing.T) {
	t.Parallel()
	script, err := filepath.Abs("../../scripts/binaries.sh")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	// Five real builds would take minutes, so a fake go command only creates the output file.
	mustRunScript(t, "cd "+dir+` && mkdir bin other && echo mine | tee bin/dmutex-notes other/LICENSE &&
		printf '#!/bin/sh\nwhile [ "$1" != -o ]; do shift; done; echo >"$2"\n' >go && chmod +x go`)
	binaries := func(folder string) error {
		cmd := exec.Command(script, folder)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir + ":/usr/bin:/bin"}
		return cmd.Run()
	}
	for range 2 {
		if err := binaries("bin"); err != nil {
			t.Fatal(err)
		}
	}
	if binaries("other") == nil {
		t.Error("got no error for a folder with another LICENSE")
	}
	for _, name := range []string{"bin/dmutex-notes", "other/LICENSE"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != "mine\n" {
			t.Errorf("%s: got %.20q, %v", name, got, err)
		}
	}
	if sums, err := os.ReadFile(dir + "/bin/SHA256SUMS"); strings.Count(string(sums), "\n") != 5 {
		t.Errorf("got %s, %v, want the sums of five programs", sums, err)
	}
}
