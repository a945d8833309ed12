package redistest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/clockshim"
)

// StartClocked is like Start, but SetClock can set the servers' clocks. Where that is not possible
// it starts ordinary servers, and FixedClock says why.
func StartClocked(tb testing.TB, f Flavour, n int, args ...string) []*Server {
	tb.Helper()
	shim, fixed := "", error(nil)
	if f != Miniredis && foundServers().bins[f] != "" {
		shim, fixed = clockshim.Library()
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
		return errors.New("it was not started by StartClocked")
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

// clockCacheTime is how long a server may take to notice that its clock was set. A server may cache
// a wall clock reading for up to a millisecond, and advance it with a monotonic clock (Valkey 9.1,
// valkey-io/valkey#3193).
const clockCacheTime = 2 * time.Millisecond

// setClock sets the server's clock. Requests that reach the server afterwards see the new time.
func (p *process) setClock(ahead time.Duration) error {
	defer time.Sleep(clockCacheTime)
	return clockshim.Set(p.dir, ahead)
}
