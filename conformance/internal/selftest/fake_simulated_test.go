package selftest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/faultlink"
)

// simConn is a client of a simStore.
type simConn struct {
	*faultlink.Link
	store *simStore
}

func connectSim(t testing.TB, s *simStore) backend.Backend {
	c := &simConn{faultlink.New(s), s}
	if s.defect.client == nil {
		return c
	}
	b := s.defect.client(c)
	if bad, ok := b.(*faultyClient); ok && bad.close != nil {
		t.Cleanup(bad.close)
	}
	return b
}

// connOf returns the simConn that b is or wraps.
func connOf(b backend.Backend) *simConn {
	c, _ := backend.As[interface{ below() *simConn }](b)
	return c.below()
}

func (c *simConn) below() *simConn { return c }

// simHarness returns the harness of a simStore with the given defect.
func simHarness(d simDefect) suite.Harness {
	return suite.Harness{
		Around: synctest.Test,
		New: func(t testing.TB) backend.Backend {
			return connectSim(t, &simStore{rows: make(map[string]simRow), tombstones: make(map[string]string), rowLockedUntil: make(map[string]time.Time), defect: d})
		},
		Peer: func(t testing.TB, b backend.Backend) backend.Backend { return connectSim(t, connOf(b).store) },
		Faults: suite.Faults{
			LoseReply: func(_ testing.TB, b backend.Backend, l backend.Lease) func() bool {
				return connOf(b).LoseReply(l.Owner)
			},
			Hold:   func(_ testing.TB, b backend.Backend) func() { return connOf(b).Hold() },
			Delay:  func(_ testing.TB, b backend.Backend, l backend.Lease) func() bool { return connOf(b).Delay(l.Owner) },
			CutOff: func(_ testing.TB, b backend.Backend, answers int) func() bool { return connOf(b).CutOff(answers) },
			LoseReplyAfter: func(_ testing.TB, b backend.Backend, answers int) func() bool {
				return connOf(b).LoseReplyAfter(answers)
			},
			DelayAfter: func(_ testing.TB, b backend.Backend, answers int) func() bool { return connOf(b).DelayAfter(answers) },
			Slow:       func(_ testing.TB, b backend.Backend, by time.Duration) func() { return connOf(b).Slow(by) },
			Disconnect: func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.disconnect(connOf(b)) },
			Deny:       func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.deny() },
			Pause:      func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.pause() },
			Minority:   func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.failMinority() },
			Crash:      func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.crash() },
			Forget:     func(_ testing.TB, b backend.Backend) { connOf(b).store.forget() },
			MoveClock:  func(_ testing.TB, b backend.Backend, by time.Duration) { connOf(b).store.moveClock(by) },
		},
	}
}

func (s *simStore) moveClock(by time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skew += by
}

func TestSimulatedStore(t *testing.T) {
	suite.Run(t, simHarness(simDefect{}))
}
