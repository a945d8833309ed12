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

// situation is something that happens to a store in production. TestSituations tests each situation
// on each store on which it can occur.
type situation struct {
	name string

	// requiredTraits selects the stores: the situation occurs only on a store that has all of these
	// traits.
	requiredTraits storeTrait

	// commonTest runs on every store that has the requiredTraits. If commonTest is nil, each of
	// those stores needs a storeTest.
	commonTest func(*testing.T, *deployment)
}

// storeTrait is a property that a store must have for some situations to apply to it.
type storeTrait uint

const (
	traitNetworked           storeTrait = 1 << iota // a server with connections and credentials
	traitPooler                                     // clients share connections through a pooler
	traitProxy                                      // the store has a proxy of its own
	traitReplicas                                   // a former primary can stay up as a replica
	traitExpiringCredentials                        // the store's credentials can expire
	traitNativeLock                                 // the ecosystem's own lock uses the same names

	// traitNotifications means that the store wakes waiters with notifications, which a client may
	// be forbidden to use.
	traitNotifications

	traitConditionalWrites // a gateway can refuse each conditional write
	traitToolSettings      // native tools take parameters, files or headers
)

var (
	secondTable            = &situation{"a leaked setting leads to a second table", traitPooler, nil}
	splitStatements        = &situation{"a pooler splits a statement", traitPooler, nil}
	formerPrimary          = &situation{"connections stay on a former primary", traitReplicas, nil}
	inspectionOnly         = &situation{"looking creates nothing", 0, nil}
	besideNativeLock       = &situation{"beside the lock of the ecosystem", traitNativeLock, nil}
	wrongPassword          = &situation{"a wrong password", traitNetworked, testWrongPassword}
	credentialsChange      = &situation{"credentials change", traitExpiringCredentials, nil}
	certificatesRenewed    = &situation{"certificates are renewed", traitNetworked, nil}
	silentConnections      = &situation{"connections go silent", traitNetworked, testSilentConnections}
	failover               = &situation{"a failover", traitNetworked, testFailover}
	manyHolds              = &situation{"1000 holds", 0, testManyHolds}
	manyWaiters            = &situation{"300 waiters", 0, testManyWaiters}
	behindProxy            = &situation{"behind a proxy", traitProxy, nil}
	longUsedKey            = &situation{"a key is used for long", traitNetworked, testCycleCostDoesNotGrow}
	notificationsForbidden = &situation{"waking is forbidden", traitNotifications, nil}
	endlessConflicts       = &situation{"conflicts never end", traitConditionalWrites, nil}
	leastPrivilege         = &situation{"only the rights of the other lock", traitNativeLock, nil}
	nativeToolSettings     = &situation{"the settings of its own tools", traitToolSettings, nil}
	tokensFollowClock      = &situation{"tokens follow the clock", 0, testTokensFollowClock}
	moveBetweenStores      = &situation{"a move without downtime", 0, testMove}
	holdAfterAWait         = &situation{"a hold begins after a wait", 0, testHoldAfterAWait}
)

var situations = []*situation{
	secondTable, splitStatements, formerPrimary, inspectionOnly, besideNativeLock, wrongPassword, credentialsChange, certificatesRenewed,
	silentConnections, failover, manyHolds, manyWaiters, behindProxy, longUsedKey, notificationsForbidden, endlessConflicts, leastPrivilege,
	nativeToolSettings, tokensFollowClock, moveBetweenStores, holdAfterAWait,
}

// storeKind is a kind of store on which the situations are tested.
type storeKind struct {
	name   string
	traits storeTrait
	start  func(*testing.T) *deployment
}

var storeKinds = []storeKind{
	{
		name: "Redis", traits: traitNetworked | traitReplicas | traitExpiringCredentials | traitNotifications,
		start: func(t *testing.T) *deployment { return deployRedis(t, 1) },
	},
	{
		name: "Quorum", traits: traitNetworked | traitExpiringCredentials | traitNotifications,
		start: func(t *testing.T) *deployment { return deployRedis(t, 3) },
	},
	{
		name:   "PostgreSQL",
		traits: traitNetworked | traitPooler | traitProxy | traitReplicas | traitExpiringCredentials | traitNotifications | traitToolSettings,
		start:  deployPostgreSQL,
	},
	{name: "MySQL", traits: traitNetworked | traitReplicas | traitExpiringCredentials | traitToolSettings, start: deployMySQL},
	{name: "SQLite", traits: 0, start: deploySQLite},
	{
		name:   "Kubernetes",
		traits: traitNetworked | traitExpiringCredentials | traitNativeLock | traitNotifications | traitConditionalWrites,
		start:  deployKubernetes,
	},
	{name: "etcd", traits: traitNetworked | traitProxy | traitExpiringCredentials | traitNativeLock, start: deployEtcd},
	{name: "S3", traits: traitNetworked | traitExpiringCredentials | traitConditionalWrites | traitToolSettings, start: deployS3},
}

// storeTest is a store-specific test of a situation. On one store, a situation may have several
// storeTests in addition to its commonTest.
type storeTest struct {
	situation *situation

	// storeNames selects entries of storeKinds. Nil means all stores on which the situation occurs.
	storeNames []string

	name string
	test func(*testing.T, *deployment)
}

func (s *situation) occursOn(c storeKind) bool { return c.traits&s.requiredTraits == s.requiredTraits }

func (s *situation) testsOn(c storeKind) (found []storeTest) {
	if s.commonTest != nil && s.occursOn(c) {
		found = append(found, storeTest{name: "common", test: s.commonTest})
	}
	for _, x := range slices.Concat(commonTests, redisTests, sqlTests, kubernetesTests, etcdTests, s3Tests, commandTests) {
		if x.situation == s && (slices.Contains(x.storeNames, c.name) || x.storeNames == nil && s.occursOn(c)) {
			found = append(found, x)
		}
	}
	return found
}

// deployment is a running store with authentication turned on. All tests of one storeKind share it
// and run in parallel, so each test uses its own keys. A test that changes the server starts
// another deployment.
type deployment struct {
	name string
	url  string   // the backend URL for dmutex
	env  []string // the environment variables for dmutex

	// open returns a backend with connections of its own, set up as the store's page says. It is
	// closed when the test ends.
	open func(*testing.T, clientConfig) backend.Backend

	// maxConnections is how many connections a backend may have open at once, or -1 if open checks
	// that itself.
	maxConnections int

	// countStreams returns the number of streams that are open on the server. It may be nil.
	countStreams func(*testing.T) int

	// These fields give store-specific tests their server. Only the field for this store is set.
	redisAddrs []string
	sql        *sqltest.Server
	etcd       *etcdtest.Cluster
	kube       *kubetest.Cluster
	s3         *s3test.Server
}

// clientConfig describes a process that connects to a deployment.
type clientConfig struct {
	dialer        *faultDialer  // makes all of the client's connections; required by open
	timeout       time.Duration // the time limit of a request; required by open
	wrongPassword bool
}

// connect calls s.open with defaults for the unset fields of c: a new faultDialer, and a time-out
// that is long enough for a busy machine.
func (s *deployment) connect(t *testing.T, c clientConfig) backend.Backend {
	t.Helper()
	if c.dialer == nil {
		c.dialer = new(faultDialer)
	}
	if c.timeout == 0 {
		c.timeout = waitLimit
	}
	return s.open(t, c)
}

// longTTL is long enough to outlast any stall of the machine.
const longTTL = 5 * time.Minute

// openSession returns a session on b that is closed when the test ends.
func openSession(t *testing.T, b backend.Backend, o mutex.Options) *mutex.Session {
	t.Helper()
	if o.TTL == 0 {
		o.TTL = longTTL
	}
	if o.Patience == 0 {
		o.Patience = waitLimit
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
		ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
		defer cancel()
		_ = c.Close(ctx) // the test may have left the store unreachable
	})
}

func TestSituations(t *testing.T) {
	for _, c := range storeKinds {
		t.Run(c.name, func(t *testing.T) {
			skipIfShort(t)
			site := c.start(t)
			site.name = c.name
			run := func(row *situation, parallel bool) {
				for _, x := range row.testsOn(c) {
					t.Run(row.name+"/"+x.name, func(t *testing.T) {
						if parallel {
							t.Parallel()
						}
						x.test(t, site)
					})
				}
			}
			// These situations start enough goroutines to starve every other test of this process,
			// so they run first and alone.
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

func TestEverySituationHasATestOnEachAffectedStore(t *testing.T) {
	for _, c := range storeKinds {
		for _, row := range situations {
			if row.occursOn(c) && len(row.testsOn(c)) == 0 {
				t.Errorf("%s has no test of the situation %q", c.name, row.name)
			}
		}
	}
	for _, s := range storeStarters {
		if !slices.ContainsFunc(storeKinds, func(c storeKind) bool { return c.name == s.name }) {
			t.Errorf("%s has no column", s.name)
		}
	}
}
