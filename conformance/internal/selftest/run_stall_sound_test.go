package selftest_test

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// stallLengths outlast a brief wait, a short term, a node's time-out, a time limit and a long term.
var stallLengths = []time.Duration{60 * time.Millisecond, 250 * time.Millisecond, 1100 * time.Millisecond, 4 * time.Second, 21 * time.Second}

// stallingMachine stops all requests and replies once, at a random message.
type stallingMachine struct {
	mu           sync.Mutex
	messagesLeft int
	stallEnd     time.Time
}

func newStallingMachine() *stallingMachine {
	return &stallingMachine{messagesLeft: 1 + rand.N(8<<rand.N(6))}
}

// carryMessage takes as long as a request or reply is on its way.
func (m *stallingMachine) carryMessage() {
	m.mu.Lock()
	if m.messagesLeft--; m.messagesLeft == 0 {
		m.stallEnd = time.Now().Add(stallLengths[rand.N(len(stallLengths))])
	}
	stalled := max(time.Until(m.stallEnd), 0)
	m.mu.Unlock()
	time.Sleep(stalled + 100*time.Microsecond + rand.N(300*time.Microsecond))
}

func (m *stallingMachine) connect(b backend.Backend) backend.Backend {
	return hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		m.carryMessage()
		defer m.carryMessage()
		return c.Next(ctx)
	})(b)
}

func (m *stallingMachine) newQuorum(t testing.TB, newNode func(testing.TB) backend.Backend) backend.Backend {
	q, err := quorum.New([]backend.Backend{m.connect(newNode(t)), m.connect(newNode(t)), m.connect(newNode(t))}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = q.Close(context.Background()) })
	return q
}

// stallingStoreHarness returns the harness of a correct cas.Store that stalls once.
func stallingStoreHarness() suite.Harness {
	h := casHarness("")
	open := h.New
	h.New = func(t testing.TB) backend.Backend {
		b := open(t)
		b.(casLayer).store.machine = newStallingMachine()
		return b
	}
	return h
}

func TestCorrectBackendsPassWhereverTheMachineStalls(t *testing.T) {
	effort.Full(t, "the suite on correct backends that stall")
	quorumOf := func(newNode func(testing.TB) backend.Backend) suite.Harness {
		open := func(t testing.TB) backend.Backend { return newStallingMachine().newQuorum(t, newNode) }
		return suite.Harness{Around: synctest.Test, New: open}
	}
	for name, newHarness := range map[string]func() suite.Harness{
		"memory":           func() suite.Harness { return suite.LayerHarness(newStallingMachine().connect) },
		"cas":              stallingStoreHarness,
		"quorum of memory": func() suite.Harness { return quorumOf(newMemory) },
		"quorum of cas":    func() suite.Harness { return quorumOf(casHarness("").New) },
	} {
		t.Run(name, func(t *testing.T) {
			if strings.Contains(name, "cas") {
				effort.Long(t, "stalls on package cas")
			}
			for _, id := range casesToStall() {
				for range stallRounds(id) {
					// Make the harness in the bubble, since a store reads the clock when it is made.
					r := recordRun(t, func(t testing.TB) { suite.Check(t, withLongStalls(newHarness()), id) })
					if r.failed {
						t.Errorf("%s fails\n%s", id, r)
					}
				}
			}
		})
	}
}

// casesToStall returns the ids of all cases in make long, and otherwise leaves out the large loads.
func casesToStall() []string {
	if effort.IsLong() {
		return slices.AppendSeq(suite.IDs(), maps.Keys(suite.StoreRules()))
	}
	return slices.DeleteFunc(suite.IDs(), isLargeLoad)
}

// stallRounds returns how often to run a case. A large load takes up to half a minute under -race.
func stallRounds(id string) int {
	if isLargeLoad(id) {
		return 1
	}
	return effort.Rounds(10)
}

func isLargeLoad(id string) bool {
	loads := append(suite.AllowanceIDs(), "expiry/calls", "expiry/retaken", "history/long", "size/waits")
	return slices.Contains(loads, id)
}

// Several goroutines of the case find that their leases have ended, and each of them ends the case.
// The race detector checks that they may.
func TestCallersMayEndACaseAtTheSameTime(t *testing.T) {
	lateReleases := hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease && strings.Contains(c.Keys()[0], ":idle:") {
			time.Sleep(21 * time.Second)
			return backend.Reply{}, backend.ErrLost
		}
		return c.Next(ctx)
	})
	r := recordRun(t, func(t testing.TB) { suite.Check(t, suite.LayerHarness(lateReleases), "size/keys") })
	if r.failed || !r.skipped {
		t.Errorf("want a case that is not checked\n%s", r)
	}
}
