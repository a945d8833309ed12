// Package clockshim sets the wall clock of a server that a test has started, and leaves the machine's
// clock alone. It works for a program that reads the time through the C library of Linux.
package clockshim

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"time"
)

const clockFile = "clock" // the file in a server's folder that has its clock offset

// Env returns the environment for a server whose clock Set can set. library is the result of
// Library, or a copy of that file. Call Set for dir before the server starts.
func Env(library, dir string) []string {
	return append(os.Environ(), "LD_PRELOAD="+library, "DISTMUTEX_CLOCK="+filepath.Join(dir, clockFile))
}

// Set puts the clock of the server in dir ahead of the machine's, or behind it if ahead is negative.
// It uses a single in-place write, so that the server never reads a partial value.
func Set(dir string, ahead time.Duration) error {
	file, err := os.OpenFile(filepath.Join(dir, clockFile), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(ahead)), 0)
	return errors.Join(err, file.Close())
}

//go:embed shim/clock.c
var shimSource []byte

// Library returns the path of the library that sets a process's clock, and builds it if
// necessary. The library is kept in the user's cache, under a name that depends on its source.
var Library = sync.OnceValues(func() (path string, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("the shim that sets a server's clock can't be built: %w", err)
		}
	}()
	dir, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir = filepath.Join(dir, "distmutex")
	path = filepath.Join(dir, fmt.Sprintf("clock-%s-%s-%.8x.so", runtime.GOOS, runtime.GOARCH, sha256.Sum256(shimSource)))
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	// Build in a temporary folder and then rename, since other processes may be building too.
	building, err := os.MkdirTemp(dir, "clock")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(building)
	built := filepath.Join(building, "clock.so")
	gcc := exec.Command("gcc", "-shared", "-fPIC", "-O2", "-o", built, "-x", "c", "-", "-ldl")
	gcc.Stdin = bytes.NewReader(shimSource)
	if out, err := gcc.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return path, os.Rename(built, path)
})
