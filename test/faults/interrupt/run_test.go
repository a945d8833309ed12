package interrupt

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

const (
	ttl    = 10 * time.Second
	maxTTL = 15 * time.Second

	// minHold exceeds maxTTL, so keeping a key locked that long requires a Park or several
	// renewals.
	minHold = 22 * time.Second

	exportTime   = 22 * time.Second // how long an exported hold is kept; also more than maxTTL
	maxHold      = 12 * time.Second // used only in scenarios in which a goroutine hangs
	outageLength = 15 * time.Second // longer than a term, and well within Options.Patience

	shortWork = 50 * time.Millisecond
	longWork  = ttl + time.Second // the hold ends unless it is renewed
	hangLimit = 10 * time.Minute
)

// contention says who else wants the lock.
type contention string

const (
	noContender            contention = "free"
	otherProcessContends   contention = "other-process"
	otherGoroutineContends contention = "other-goroutine" // the goroutine uses the same session

	// contenderHangs means that a goroutine of the same session holds a part of the lock past
	// MaxHold.
	contenderHangs contention = "hung-goroutine"

	// With aheadInRace and behindInRace, another process asks for the lock at the same moment as
	// the program. The program is ahead if it has the lower latency to most servers, and behind
	// otherwise.
	aheadInRace   contention = "ahead-in-a-race"
	behindInRace  contention = "behind-in-a-race"
	twoContenders contention = "crowd" // a goroutine of the same session, and another process
)

// A scenario is the setting in which a row runs.
type scenario struct {
	store      *store // set only in TestSearch; nil for in-memory nodes
	nodes      int    // 1 selects a single memory backend, and a larger number a quorum
	contention contention
	minHold    bool
	park       bool
	batch      bool // the backend supports batches and Park
}

func (sc scenario) String() string {
	parts := []string{"memory", string(sc.contention)}
	if sc.nodes > 1 {
		parts[0] = "quorum"
	}
	if sc.store != nil {
		parts[0] = sc.store.name
	}
	if sc.minHold {
		parts = append(parts, "minhold")
	}
	if !sc.park {
		parts = append(parts, "nopark")
	}
	if sc.batch {
		parts = append(parts, "batch")
	}
	return strings.Join(parts, ",")
}

// A run is one execution of a test program (a row) in a scenario. TestInterrupt injects at most one
// fault into it, at a chosen step. TestSearch injects faults into its requests on the simulated
// network.
type run struct {
	row    row
	sc     scenario
	target step
	fault  fault // zero in the undisturbed run
	wire   *wire // the simulated network of TestSearch, or nil
	bubble string

	nodes           []*memory.Backend
	views           []storeView     // one for each store in which the program's locks are kept
	net             network         // the tested session's network; other processes have healthy networks
	s               *mutex.Session  // the session under test
	b               backend.Backend // the backend of s; set only in TestSearch
	ctx             context.Context
	cancel          context.CancelFunc
	renewing        chan struct{}  // receives when the session starts a renewal
	backgroundTasks sync.WaitGroup // contenders, faults and checks that are still to come
	closers         []func(context.Context) error

	mu                          sync.Mutex
	runStart, programStart      time.Time
	programDuration             time.Duration
	programEnded, faultsStopped bool
	stepsByVerb                 map[string]int
	steps                       []step
	injected                    bool
	log                         []logLine
	problems                    []string
	currentCall                 string // the public call that the program is in
	checkState

	// These fields record when each event first happened to the session. They are zero for events
	// that did not happen.
	cancelledAt, closedAt, panickedAt, goexitAt, messageFaultAt, duplicatedAt, outageAt, exportedAt time.Time
}

// logLine is an entry in a run's log. It is formatted only if the run fails.
type logLine struct {
	at     time.Duration
	format string
	args   []any
}

// execute does the whole run. It must be called in a synctest bubble.
func (r *run) execute() {
	r.runStart, r.stepsByVerb, r.checkState = time.Now(), map[string]int{}, newCheckState()
	r.renewing = make(chan struct{})
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.startStores()
	r.s = r.sessionUnderTest()
	defer r.shutDown()

	program := r.row.program
	if r.row.prepare != nil {
		program = r.row.prepare(r)
	}
	r.startContenders()

	r.mu.Lock()
	r.programStart = time.Now()
	r.mu.Unlock()
	if isPause(r.target) {
		r.backgroundTasks.Go(r.injectInPause)
	}
	if !r.returnsInTime("the program", func() { program(r) }) {
		return
	}
	r.mu.Lock()
	r.programEnded, r.programDuration = true, time.Since(r.programStart)
	r.mu.Unlock()
	// Cancel the context, as a real caller would. Background work must not depend on it.
	r.cancel()
	if r.wire != nil {
		r.checkNextCallerCanLock()
	}
	r.checkNothingLeft()
}

func (r *run) startStores() {
	if r.wire != nil {
		r.views = r.sc.store.layout.views(r.wire)
		return
	}
	var all storeView
	for range r.sc.nodes {
		node := memory.New(nil)
		r.nodes = append(r.nodes, node)
		all = append(all, node)
	}
	r.views = []storeView{all}
}

// returnsInTime calls f, and reports whether f returns within hangLimit. If it does not, the run
// fails.
func (r *run) returnsInTime(what string, f func()) bool {
	done, finish := context.WithCancel(context.Background())
	go func() {
		defer finish()
		f()
	}()
	if sleep.For(done, hangLimit) {
		r.failf("%s has not ended after %v", what, hangLimit)
		return false
	}
	return true
}

// shutDown closes all sessions and backends. If a goroutine is left afterwards, synctest fails the
// run.
func (r *run) shutDown() {
	r.stopFaults()
	r.mu.Lock()
	closers := r.closers
	r.mu.Unlock()
	r.cancel()
	for _, closeIt := range closers {
		r.returnsInTime("Close", func() { _ = closeIt(context.Background()) })
	}
	if r.wire != nil {
		r.wire.close()
	}
	time.Sleep(readTimeout)
}

func (r *run) stopFaults() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.faultsStopped = true
}

func (r *run) sessionUnderTest() *mutex.Session {
	o := r.row.options
	if r.sc.minHold && !r.row.usesPerLockOptions {
		o.MinHold = minHold
	}
	if r.sc.contention == contenderHangs {
		o.MaxHold = maxHold
	}
	if r.wire != nil {
		r.b = r.sc.store.open(r.wire.hostUnderTest())
		return r.sessionOn(r.b, o)
	}
	return r.newSession(&r.net, o, func(b backend.Backend) backend.Backend {
		if r.sc.batch {
			return batchingTap{parkingTap: parkingTap{tap{r, b}}}
		}
		if r.sc.park {
			return parkingTap{tap{r, b}}
		}
		return tap{r, b}
	})
}

// otherProcess returns a session that no fault strikes.
func (r *run) otherProcess() *mutex.Session {
	if r.wire != nil {
		return r.sessionOn(r.sc.store.open(r.wire.otherHost()), mutex.Options{})
	}
	return r.newSession(new(network), mutex.Options{}, func(b backend.Backend) backend.Backend {
		if r.sc.park {
			return b
		}
		// Use a tap only to hide Park. Its dummy run never starts, so it injects no faults.
		return tap{&run{checkState: newCheckState()}, b}
	})
}

// singleStoreProcess returns the session of another process, without faults. If the store has
// openSingleStore, that process uses just one of the two stores of package move.
func (r *run) singleStoreProcess() *mutex.Session {
	if r.wire == nil || r.sc.store.openSingleStore == nil {
		return r.otherProcess()
	}
	return r.sessionOn(r.sc.store.openSingleStore(r.wire.otherHost()), mutex.Options{})
}

func (r *run) newSession(net *network, o mutex.Options, layer backend.Middleware) *mutex.Session {
	var links []backend.Backend
	for _, node := range r.nodes {
		links = append(links, remoteNode{net, node})
	}
	if len(links) == 1 {
		return r.sessionOn(layer(links[0]), o)
	}
	q := must(quorum.New(links, nil))
	defer r.atEnd(q.Close) // deferred, so that the quorum is closed after the session
	return r.sessionOn(layer(q), o)
}

// sessionOn returns a session on b. When the run ends, it closes the session and then b.
func (r *run) sessionOn(b backend.Backend, o mutex.Options) *mutex.Session {
	o.TTL = ttl
	o.Report = func(key string, err error) { r.logf("Report(%s): %v", key, err) }
	s := must(mutex.NewSession(b, &o))
	r.atEnd(s.Close)
	r.atEnd(func(ctx context.Context) error { return backend.Close(ctx, b) })
	return s
}

func (r *run) atEnd(closeIt func(context.Context) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closers = append(r.closers, closeIt)
}

// contenderKey is the key that marks the context of the contender.
type contenderKey struct{}

// startContenders starts the contenders, and returns when they hold the lock or wait for it. In the
// scenarios aheadInRace and behindInRace it returns at once.
func (r *run) startContenders() {
	start := func(s *mutex.Session) { r.backgroundTasks.Go(func() { r.contend(s) }) }
	rival := r.singleStoreProcess
	// In rows that import a lock, the exporting process already uses singleStoreProcess, so the
	// rival uses otherProcess.
	if r.row.imports {
		rival = r.otherProcess
	}
	switch r.sc.contention {
	case aheadInRace, behindInRace:
		start(rival())
		return
	case otherProcessContends:
		start(rival())
	case otherGoroutineContends, contenderHangs:
		start(r.s)
	case twoContenders:
		start(r.s)
		time.Sleep(shortWork / 4)
		start(rival())
	}
	time.Sleep(shortWork / 2)
}

// contend locks enough of the lock's keys to block the program, and later unlocks them.
func (r *run) contend(s *mutex.Session) {
	ctx := context.WithValue(context.Background(), contenderKey{}, true)
	var o mutex.LockOptions
	if r.sc.minHold {
		// Give the contender a short MinHold. The session's long MinHold would only make the
		// program wait longer.
		o.MinHold = 4 * shortWork
	}
	h, err := r.row.lock.takePart(ctx, s, o)
	if err != nil {
		if s != r.s {
			r.failf("the other process did not get the lock: %v", err)
		}
		return
	}
	believes := r.claimOf(h)
	believes.shared = r.row.lock.reader == theContender
	believes.oneStoreSuffices = s != r.s
	c := r.enterCriticalSection("the contender", believes)
	if r.sc.contention == contenderHangs {
		r.checkOthersCanLock()
	} else {
		time.Sleep(2 * shortWork)
	}
	r.leaveCriticalSection(c)
	_ = h.Unlock(ctx)
}

// noteEvent logs an event, and stores the current time in *when, unless *when is set already.
func (r *run) noteEvent(when *time.Time, what string) {
	r.logf("* %s", what)
	r.mu.Lock()
	defer r.mu.Unlock()
	if when.IsZero() {
		*when = time.Now()
	}
}

// anyHappened reports whether noteEvent has recorded any of the given events.
func (r *run) anyHappened(when ...*time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range when {
		if !t.IsZero() {
			return true
		}
	}
	return false
}

func (r *run) logf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.log = append(r.log, logLine{time.Since(r.runStart), format, args})
}

func (r *run) failf(format string, args ...any) {
	problem := fmt.Sprintf(format, args...)
	r.logf("WRONG: %s", problem)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, problem)
}

// report returns the problems of the run and what led to them.
func (r *run) report() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var b strings.Builder
	switch {
	case r.wire != nil && len(r.wire.plan) > 0:
		fmt.Fprintf(&b, "%s (%v), faults %v:\n", r.row.name, r.sc, r.wire.plan)
	case r.fault.name == "":
		fmt.Fprintf(&b, "%s (%v) without a fault:\n", r.row.name, r.sc)
	default:
		fmt.Fprintf(&b, "%s (%v), step %v, fault %s:\n", r.row.name, r.sc, r.target, r.fault.name)
	}
	fmt.Fprintf(&b, "%s\nwhat happened:\n", strings.Join(r.problems, "\n"))
	const head, tail = 80, 30
	for i, l := range r.log {
		switch {
		case i < head || i >= len(r.log)-tail:
			fmt.Fprintf(&b, "%12.6f  %s\n", l.at.Seconds(), fmt.Sprintf(l.format, l.args...))
		case i == head:
			b.WriteString("         ...\n")
		}
	}
	return b.String()
}

// must panics if err is not nil. It is for set-up, which gets no faults.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
