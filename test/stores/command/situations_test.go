//go:build unix

package command

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/kubetest"
	"github.com/distmutex/distmutex/test/internal/s3test"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// situation is a row of the table: something that happens around a store where people run it.
type situation struct {
	name  string
	needs trait                   // it occurs on the stores that have all of these
	test  func(*testing.T, *site) // the same for all stores; if nil, each needs a cell
}

// trait is a property of a store that lets situations occur.
type trait uint

const (
	networked   trait = 1 << iota // it is a server, with connections and credentials
	pooled                        // a pooler shares the server's connections among clients
	proxied                       // it has a proxy of its own
	replicated                    // a former primary can stay up as a replica
	expiring                      // its credentials can expire
	otherLock                     // its ecosystem has a lock that uses the same names
	notifying                     // it wakes waiters by a means that may be forbidden
	conditional                   // a server between can refuse each conditional write
	configured                    // its own tools take parameters, files or headers
)

var (
	secondTable         = &situation{"a leaked setting leads to a second table", pooled, nil}
	splitStatements     = &situation{"a pooler splits a statement", pooled, nil}
	formerPrimary       = &situation{"connections stay on a former primary", replicated, nil}
	looking             = &situation{"looking creates nothing", 0, nil}
	besideOtherLock     = &situation{"beside the lock of the ecosystem", otherLock, nil}
	wrongPassword       = &situation{"a wrong password", networked, testWrongPassword}
	credentialsChange   = &situation{"credentials change", expiring, nil}
	certificatesRenewed = &situation{"certificates are renewed", networked, nil}
	silentConnections   = &situation{"connections go silent", networked, testSilentConnections}
	failover            = &situation{"a failover", networked, testFailover}
	manyHolds           = &situation{"1000 holds", 0, testManyHolds}
	manyWaiters         = &situation{"300 waiters", 0, testManyWaiters}
	behindProxy         = &situation{"behind a proxy", proxied, nil}
	longUse             = &situation{"a key is used for long", networked, testLongUse}
	wakingForbidden     = &situation{"waking is forbidden", notifying, nil}
	endlessConflicts    = &situation{"conflicts never end", conditional, nil}
	leastRights         = &situation{"only the rights of the other lock", otherLock, nil}
	ownSettings         = &situation{"the settings of its own tools", configured, nil}
	tokensFollowClock   = &situation{"tokens follow the clock", 0, testTokensFollowClock}
	moving              = &situation{"a move without downtime", 0, testMove}
)

var situations = []*situation{
	secondTable, splitStatements, formerPrimary, looking, besideOtherLock, wrongPassword, credentialsChange, certificatesRenewed,
	silentConnections, failover, manyHolds, manyWaiters, behindProxy, longUse, wakingForbidden, endlessConflicts, leastRights,
	ownSettings, tokensFollowClock, moving,
}

// column is a store in the table.
type column struct {
	name   string
	traits trait
	start  func(*testing.T) *site
}

var columns = []column{
	{"Redis", networked | replicated | expiring | notifying, func(t *testing.T) *site { return redisSite(t, 1) }},
	{"Quorum", networked | expiring | notifying, func(t *testing.T) *site { return redisSite(t, 3) }},
	{"PostgreSQL", networked | pooled | proxied | replicated | expiring | notifying | configured, postgreSQLSite},
	{"MySQL", networked | replicated | expiring | configured, mySQLSite},
	{"SQLite", 0, sqliteSite},
	{"Kubernetes", networked | expiring | otherLock | notifying | conditional, kubernetesSite},
	{"etcd", networked | proxied | expiring | otherLock, etcdSite},
	{"S3", networked | expiring | conditional | configured, s3Site},
}

// cell is a test of a situation that only some stores can run. A situation may have several on one
// store, beside its common test.
type cell struct {
	row  *situation
	on   []string // the names of columns; nil for all on which the situation occurs
	name string
	test func(*testing.T, *site)
}

func (s *situation) occursOn(c column) bool { return c.traits&s.needs == s.needs }

func (s *situation) cellsOn(c column) (found []cell) {
	if s.test != nil && s.occursOn(c) {
		found = append(found, cell{name: "common", test: s.test})
	}
	for _, x := range slices.Concat(commonCells, redisCells, sqlCells, kubernetesCells, etcdCells, s3Cells, commandCells) {
		if x.row == s && (slices.Contains(x.on, c.name) || x.on == nil && s.occursOn(c)) {
			found = append(found, x)
		}
	}
	return found
}

// site is a running store with authentication on. All tests of a column share it and run in
// parallel, so each uses keys of its own. A test that changes the server starts another.
type site struct {
	name string
	url  string   // for dmutex
	env  []string // for dmutex

	// open returns a backend with connections of its own, set up as the store's page says. It is
	// closed when the test ends.
	open func(*testing.T, client) backend.Backend

	connections int                  // the most that a backend may have at one time; -1 if open checks that itself
	streams     func(*testing.T) int // counts the server's open streams, if it has such

	// The server, for the cells of its kind.
	redis []string // the addresses
	sql   *sqltest.Server
	etcd  *etcdtest.Cluster
	kube  *kubetest.Cluster
	s3    *s3test.Server
}

// client describes a process that connects to a site.
type client struct {
	wire          *wire         // carries all its connections; open needs one
	timeout       time.Duration // of a request; open needs one
	wrongPassword bool
}

// connect is open with defaults: a wire of its own, and a time-out that no stall reaches.
func (s *site) connect(t *testing.T, c client) backend.Backend {
	t.Helper()
	if c.wire == nil {
		c.wire = new(wire)
	}
	if c.timeout == 0 {
		c.timeout = patience
	}
	return s.open(t, c)
}

// longTerm outlasts every stall.
const longTerm = 5 * time.Minute

// session returns a session on b that is closed when the test ends.
func session(t *testing.T, b backend.Backend, o mutex.Options) *mutex.Session {
	t.Helper()
	if o.TTL == 0 {
		o.TTL = longTerm
	}
	if o.Patience == 0 {
		o.Patience = patience
	}
	if o.Report == nil {
		o.Report = func(string, error) {}
	}
	s, err := mutex.NewSession(b, &o)
	must(t, err)
	closeAtEnd(t, s)
	return s
}

func closeAtEnd(t *testing.T, c backend.Closer) {
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_ = c.Close(ctx) // the test may have left the store unreachable
	})
}

func TestSituations(t *testing.T) {
	for _, c := range columns {
		t.Run(c.name, func(t *testing.T) {
			long(t)
			site := c.start(t)
			site.name = c.name
			run := func(row *situation, parallel bool) {
				for _, x := range row.cellsOn(c) {
					t.Run(row.name+"/"+x.name, func(t *testing.T) {
						if parallel {
							t.Parallel()
						}
						x.test(t, site)
					})
				}
			}
			// Their goroutines would starve every other test of this process, so they run first and alone.
			crowds := []*situation{manyHolds, manyWaiters}
			for _, row := range crowds {
				run(row, false)
			}
			t.Parallel()
			for _, row := range situations {
				if !slices.Contains(crowds, row) {
					run(row, true)
				}
			}
		})
	}
}

func TestTableHasNoGap(t *testing.T) {
	for _, c := range columns {
		for _, row := range situations {
			if row.occursOn(c) && len(row.cellsOn(c)) == 0 {
				t.Errorf("%s has no test of the situation %q", c.name, row.name)
			}
		}
	}
	for _, s := range stores {
		if !slices.ContainsFunc(columns, func(c column) bool { return c.name == s.name }) {
			t.Errorf("%s has no column", s.name)
		}
	}
}
