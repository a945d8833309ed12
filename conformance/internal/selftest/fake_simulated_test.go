package selftest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/faultlink"
)

// conn is a client of a store.
type conn struct {
	*faultlink.Link
	store *store
}

func connect(t testing.TB, s *store) backend.Backend {
	c := &conn{faultlink.New(s), s}
	if s.defect.client == nil {
		return c
	}
	b := s.defect.client(c)
	if bad, ok := b.(*client); ok && bad.close != nil {
		t.Cleanup(bad.close)
	}
	return b
}

// connOf is the conn below a defective client.
func connOf(b backend.Backend) *conn {
	c, _ := backend.As[interface{ below() *conn }](b)
	return c.below()
}

func (c *conn) below() *conn { return c }

// simulated is the harness of a store with a defect.
func simulated(d defect) suite.Harness {
	return suite.Harness{
		Around: synctest.Test,
		New: func(t testing.TB) backend.Backend {
			return connect(t, &store{rows: make(map[string]entry), gone: make(map[string]bool), locked: make(map[string]time.Time), defect: d})
		},
		Peer: func(t testing.TB, b backend.Backend) backend.Backend { return connect(t, connOf(b).store) },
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
			Disconnect: func(_ testing.TB, b backend.Backend) func() { return connOf(b).Disconnect() },
			Deny:       func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.deny() },
			Pause:      func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.sleep() },
			Minority:   func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.sicken() },
			Crash:      func(_ testing.TB, b backend.Backend) func() { return connOf(b).store.crash() },
			Forget:     func(_ testing.TB, b backend.Backend) { connOf(b).store.forget() },
			MoveClock:  func(_ testing.TB, b backend.Backend, by time.Duration) { connOf(b).store.move(by) },
		},
	}
}

func (s *store) move(by time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skew += by
}

func TestSimulatedStore(t *testing.T) {
	suite.Run(t, simulated(defect{}))
}
