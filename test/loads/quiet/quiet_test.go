// Package quiet_test runs ordinary programs on real servers, and checks what they cost in their
// steady state: lines of logs, connections, requests and spans.
package quiet_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// callBudgets says what one call of each program may cost, on top of the background traffic. A call
// is a lock with its unlock, or a Lock that gives up. Nearly every call has to wait. Requests are
// counted over all servers together.
var callBudgets = []callBudget{
	{program: idleProgram},
	{program: leaderProgram},

	// The request limits are for one server, sentinels, a cluster, a quorum, PostgreSQL and etcd,
	// in that order. Waiters on PostgreSQL poll, up to ten times during one hold.
	{program: mutexProgram, spans: 7, requests: requestsByStore{3, 6, 6, 18, 22, 7}},
	{program: rwMutexProgram, spans: 7, requests: requestsByStore{4, 6, 6, 20, 22, 7}},
	{program: semaphoreProgram, spans: 7, requests: requestsByStore{11, 12, 12, 36, 26, 14}},
	{program: groupProgram, spans: 15, requests: requestsByStore{12, 14, 14, 45, 32, 14}},
	{program: givingUpProgram, spans: 7, requests: requestsByStore{4, 6, 6, 18, 22, 9}},
}

// budgetOf returns what a program may use in its steady state. What is not named here has a budget
// of zero.
func budgetOf(c callBudget, s storeKind, h health) budget {
	// The background traffic comes from renewals, the checks of waiters and subscriptions, and
	// pools that grow.
	b := budget{
		requests: allowance{perCall: c.requests.on(s), perSecond: 3 * s.serversPerLock(), fixed: 3 * s.serversPerLock()},
		spans:    allowance{perCall: c.spans, perSecond: 1, fixed: 1},
		// A connection pool may grow until it has a connection for each of the client's four
		// pipelines, and two spare connections.
		opened: allowance{fixed: 5 * s.serversPerLock()},
	}
	if s != postgreSQL && s != etcdMember {
		// Slow replies make a pool grow at any time. go-redis greets the server with three commands on
		// each new connection, and may ask a sentinel first.
		b.requests.perConnection = 4
	}
	switch c.program {
	case idleProgram:
		b.requests.perSecond = 1
		b.spans = allowance{}
	case givingUpProgram:
		// A Lock that gives up has three failed spans: for the Lock, its wait, and its current
		// request.
		b.failedSpans = allowance{perCall: 3}
		b.opened.fixed *= 2 // an abandoned request occupies its connection until it finishes
	}
	switch {
	case h == nodeDown && s == sentinels:
		// go-redis notices that its sentinel is down only at its next dial. It then asks all other
		// sentinels, keeps one, and logs those steps.
		b.stderr = allowance{perSecond: 1, fixed: 7}
		b.opened.fixed += 4
		b.replaced.fixed = 2
	case h == nodeDown:
		b.stderr = allowance{perSecond: 2, fixed: 3} // go-redis logs each failed dial
		b.slog = allowance{fixed: 1}
	// While the store is down, the number of spans depends on how often locks, renewals, releases
	// and the subscription are retried.
	case h == storeDown && c.program != idleProgram:
		b.stderr = allowance{fixed: 1}
		b.slog = allowance{fixed: 1}
		b.spans = allowance{perCall: 5, perSecond: 20, fixed: 10}
		b.failedSpans = b.spans
	}
	return b
}

// health says what is wrong with a store.
type health string

const (
	healthy health = "healthy"

	// nodeDown takes down a sentinel, a node of a quorum, or a primary that has none of the keys.
	nodeDown health = "one node down"

	storeDown health = "down" // the only server is down
)

func TestQuiet(t *testing.T) {
	effort.Full(t, "what ordinary programs cost on real servers")
	for s, states := range map[storeKind][]health{
		oneServer:  {healthy, storeDown},
		sentinels:  {healthy, nodeDown},
		cluster:    {healthy, nodeDown},
		quorumOf3:  {healthy, nodeDown},
		postgreSQL: {healthy},
		etcdMember: {healthy},
	} {
		t.Run(string(s), func(t *testing.T) {
			t.Parallel()
			d := s.start(t)
			for _, h := range states {
				for _, c := range callBudgets {
					if d.client != redisClient && !c.program.contends() {
						continue
					}
					t.Run(fmt.Sprintf("%s/%s", h, c.program), func(t *testing.T) {
						t.Parallel()
						checkProgram(t, d, c.program, h, budgetOf(c, s, h))
					})
				}
			}
		})
	}
}

const (
	// The steady state is measured in windows. A window ends once minWindow has passed and at least
	// minWindowCalls calls have ended.
	minWindow      = 2500 * time.Millisecond
	minWindowCalls = 40

	// settlingTime is the time that a program gets to notice that a node is down, and to log the
	// failure.
	settlingTime = 4 * time.Second

	// If the machine stalls for harmlessStallLimit or longer, the test excuses an exceeded budget.
	// Such a stall can make the store seem unresponsive for half a second, after which a client may
	// report it as unhealthy.
	harmlessStallLimit = 150 * time.Millisecond
)

func checkProgram(t *testing.T, d deployment, p program, h health, b budget) {
	key := t.Name()
	if h == nodeDown {
		key = singleShardTag + key
	}
	proxies, addrs := d.connect(t)
	process := startProcess(t, childJob{Program: p, Key: key, Client: d.client, Addrs: addrs}, proxies)

	firstCalls, calls := int64(1), int64(0)
	switch {
	case p.contends():
		firstCalls, calls = minWindowCalls/2, minWindowCalls
	case p == idleProgram:
		firstCalls = clientsPerProcess
	}
	// Remember the stalls of the whole start. A stall can cost a connection, and the subscription is
	// then replaced at its next heartbeat, up to three seconds later.
	earlierStall := process.awaitCalls(firstCalls)
	earlierStall = max(earlierStall, process.measureUsage(time.Second, 0).longestStall)
	if h != healthy {
		victim := d.pickVictim(proxies)
		victim.Refuse(true)
		// Point the proxy at an unused address, so that even a connection that it has just accepted
		// fails.
		victim.Lead(redistest.Unused(t))
		victim.Cut()
		earlierStall = max(earlierStall, process.measureUsage(settlingTime, 0).longestStall)
	}
	if h == storeDown {
		calls = 0
	}

	// An exceeded budget fails the test, unless the machine stalled during this measurement or the
	// previous one. In that case, measure again.
	var excess []string
	for range 3 {
		u := process.measureUsage(minWindow, calls)
		t.Log(u)
		excess = b.exceededLimits(u)
		if len(excess) == 0 {
			return
		}
		if max(earlierStall, u.longestStall) < harmlessStallLimit {
			for _, text := range excess {
				t.Error(text)
			}
			return
		}
		earlierStall = u.longestStall
	}
	t.Skipf("not checked: the machine stalls too often to judge %q", excess)
}
