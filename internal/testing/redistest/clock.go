package redistest

import (
	"bytes"
	"context"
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
	"testing"
	"time"
)

// StartClocked is like Start, but SetClock can set the servers' clocks. Where that is not possible
// it starts ordinary servers, and FixedClock says why.
func StartClocked(tb testing.TB, f Flavour, n int, args ...string) []*Server {
	tb.Helper()
	shim, fixed := "", error(nil)
	if f != Miniredis && foundServers().bins[f] != "" {
		shim, fixed = clockShimPath()
	}
	servers := startServers(tb, f, n, shim, args)
	for _, s := range servers {
		if s.fixedClockErr = fixed; fixed == nil {
			s.fixedClockErr = s.checkClockMoves()
		}
	}
	return servers
}

// FixedClock returns the reason why the server's clock can't be set, or nil if it can be set.
func (s *Server) FixedClock() error { return s.fixedClockErr }

// SetClock sets the server's wall clock ahead of the machine's clock, or behind it if ahead is
// negative. Monotonic clocks are not affected.
func (s *Server) SetClock(ahead time.Duration) {
	s.tb.Helper()
	s.clockMu.Lock()
	defer s.clockMu.Unlock()
	if err := s.setClock(ahead); err != nil {
		s.tb.Errorf("set the clock of %s: %v", s.Addr, err)
	}
}

// MoveClock moves the server's clock from where it is.
func (s *Server) MoveClock(by time.Duration) {
	s.tb.Helper()
	s.clockMu.Lock()
	defer s.clockMu.Unlock()
	if err := s.setClock(s.clockAhead + by); err != nil {
		s.tb.Errorf("move the clock of %s: %v", s.Addr, err)
	}
}

// setClock sets the offset of the server's clock from the machine's clock. s.clockMu must be held.
func (s *Server) setClock(ahead time.Duration) (err error) {
	switch {
	case s.fixedClockErr != nil:
		return s.fixedClockErr
	case s.miniredisClockOffset != nil:
		s.miniredisClockOffset.Store(int64(ahead))
	case s.proc != nil && s.proc.shim != "":
		err = s.proc.setClock(ahead)
	default:
		return errors.New("it runs already, or was not started by StartClocked")
	}
	s.clockAhead = ahead
	return err
}

// checkClockMoves sets the server's clock for a moment, and returns an error if that has no effect.
func (s *Server) checkClockMoves() error {
	s.clockMu.Lock()
	defer s.clockMu.Unlock()
	if err := s.setClock(time.Hour); err != nil {
		return err
	}
	c := newClient(s.Addr)
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), serverTimeout)
	defer cancel()
	now, err := c.Time(ctx).Result()
	if err == nil && time.Until(now) < time.Hour/2 {
		err = errors.New("this build of the server does not read it by the shim")
	}
	return errors.Join(err, s.setClock(0))
}

const (
	clockFile = "clock" // the file in a process's folder that has its clock offset

	// clockCacheTime is how long a server may take to notice that its clock was set. A server may
	// cache a wall clock reading for up to a millisecond, and advance it with a monotonic clock
	// (Valkey 9.1, valkey-io/valkey#3193).
	clockCacheTime = 2 * time.Millisecond
)

// setClock writes the clock offset to the file that the server reads. It uses a single in-place
// write, so that the server never reads a partial value. Requests that reach the server afterwards
// see the new time.
func (p *process) setClock(ahead time.Duration) error {
	file, err := os.OpenFile(filepath.Join(p.dir, clockFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(ahead)), 0)
	time.Sleep(clockCacheTime)
	return errors.Join(err, file.Close())
}

//go:embed shim/clock.c
var shimSource []byte

// clockShimPath returns the path of the library that sets a process's clock, and builds it if
// necessary. The library is kept in the user's cache, under a name that depends on its source.
var clockShimPath = sync.OnceValues(func() (path string, err error) {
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
