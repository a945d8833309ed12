//go:build unix

package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestNameWithAStrayCharacterIsNotTaken(t *testing.T) {
	t.Parallel()
	url := "--backend=file://" + t.TempDir()
	for name, shown := range map[string]string{
		"job\r": `"\r"`, "job\r-eu": `"\r"`, "\ufeffjob": `"\ufeff"`, "eu-\ufeffjob": `"\ufeff"`, "\xff\xfejob": `"\xff\xfe"`,
		"job ": `" "`, "\tjob": `"\t"`, "job\u00a0": `"\u00a0"`, "job\x1a": `"\x1a"`,
	} {
		startDmutex(t, "run", url, name, "--", "true").wantExit(64, "has a stray "+shown)
	}
	startDmutex(t, "acquire", url, "--for=1m", "job\r").wantExit(64, "has a stray")
	startDmutex(t, "doctor", url, "--lock", "job\r").wantExit(64, "has a stray")
	startDmutex(t, "run", url, "nightly Größe", "--", "true").wantExit(0, "")
	startDmutex(t, "status", url, "job\r").wantExit(0, "")
}

func TestRefusedPasswordWithAStrayCharacterIsExplained(t *testing.T) {
	t.Parallel()
	url, file := "redis://app@"+startRedis(t).Addr, filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("secret \r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"run", "a", "--", "true"}, {"status", "a"}, {"list"}} {
		args = append([]string{args[0], "--backend", url, "--password-file", file}, args[1:]...)
		startDmutex(t, args...).wantExit(69, "the password in "+file+" begins or ends with white space")
	}
	config := writeConfig(t, "backend = "+url+"\npassword = secret\"\n", 0o600)
	startDmutex(t, "run", "--config", config, "a", "--", "true").wantExit(69, "the password in "+config+":2 begins or ends with a quote")
}
