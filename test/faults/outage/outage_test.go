// Package outage_test records in a golden file the errors and log messages that a program gets when
// its store fails. No message, read on its own, may suggest a wrong cause.
package outage_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

var updateGolden = flag.Bool("update", false, "write the golden file")

const goldenFile = "testdata/told.golden"

var testedStores = []struct {
	name string
	open storeOpener
}{
	{"one Redis", openRedis},
	{"a quorum's majority", openQuorum},
	{"a store of cas", openCAS},
	{"under the README's layers, one Redis", withLayers(openRedis)},
	{"under the README's layers, a quorum's majority", withLayers(openQuorum)},
}

type program struct {
	name string
	run  func(*fixture)
}

// outagePrograms don't run in an overload, where chance decides which of their requests are sent
// before the deadline.
var outagePrograms = []program{
	{"concurrent callers", (*fixture).lockConcurrently},
	{"short deadlines on new keys", (*fixture).lockNewKeysBriefly},
}

var testedPrograms = []program{
	{"Lock", (*fixture).lockWithDeadline},
	{"TryDo behind a Lock", (*fixture).tryWhileAnotherCallWaits},
	{"holder", (*fixture).holdInDo},
	{"holder that returns ctx.Err()", (*fixture).holdUntilCancelled},
	{"job that is done", (*fixture).finishJobInFault},
	{"Locker that locks", (*fixture).lockLocker},
	{"Locker that holds", (*fixture).holdLocker},
}

// measuredTime matches the durations in a message, which vary from run to run and are masked in the
// golden file.
var measuredTime = regexp.MustCompile(`\b(for|another) [\d.]+m?s\b`)

func TestOutageMessagesMatchGoldenFile(t *testing.T) {
	logging.Disable()
	defer slog.SetDefault(slog.Default())
	var got []string
	for _, store := range testedStores {
		for _, f := range []fault{refusesConnections, isFrozen, hasRestarted, isOverloaded, refusesPassword} {
			got = append(got, fmt.Sprintf("# %s %s", store.name, f))
			programs := testedPrograms
			if f != isOverloaded {
				programs = slices.Concat(testedPrograms, outagePrograms)
			}
			for _, program := range programs {
				synctest.Test(t, func(t *testing.T) {
					s := newFixture(t, store.open, f)
					program.run(s)
					got = append(got, program.name)
					got = append(got, s.transcript()...)
				})
			}
			got = append(got, "")
		}
	}

	if *updateGolden {
		mustSucceed(t, os.WriteFile(goldenFile, []byte(strings.Join(got, "\n")), 0o644))
	}
	golden, err := os.ReadFile(goldenFile)
	mustSucceed(t, err)
	want := strings.Split(string(golden), "\n")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s:%d differs; if the new text is right, use -update\ngot:  %s\nwant: %s", goldenFile, i+1, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Errorf("got %d lines, want %d", len(got), len(want))
	}
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func doNothing(context.Context) error { return nil }

// fixture is one program's session on a store into which the test injects a fault.
type fixture struct {
	t       *testing.T
	session *mutex.Session
	lock    *mutex.Leased
	fault   fault
	inject  func(fault)

	mu       sync.Mutex
	messages []string
}

func newFixture(t *testing.T, open storeOpener, f fault) *fixture {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // lets abandoned requests end
	s := &fixture{t: t, fault: f}
	slog.SetDefault(slog.New(reportHandler{slog.DiscardHandler, s}))
	b, inject := open(t)
	s.inject = inject

	options := mutex.Options{NoPanicOnLoss: true} // the panic has the same cause as the report
	if f == isOverloaded {
		options.MaxInFlight = 1 // so that a few calls overload the session
	}
	session, err := mutex.NewSession(b, &options)
	mustSucceed(t, err)
	t.Cleanup(func() {
		_ = session.Close(t.Context())
		_ = backend.Close(t.Context(), b)
	})
	s.session = session
	s.lock = session.Mutex("report")
	mustSucceed(t, s.lock.Do(t.Context(), doNothing))
	time.Sleep(time.Second) // lets the slowest node release
	return s
}

// beginFault injects the fault into the store. For an overload, it also queues many other calls
// before and after the program's next call.
func (s *fixture) beginFault() {
	time.Sleep(100 * time.Millisecond) // lets the slowest node answer
	s.inject(s.fault)
	if s.fault == isOverloaded {
		s.flood("early")
		time.Sleep(time.Millisecond)
		time.AfterFunc(time.Millisecond, func() { s.flood("late") })
	}
}

func (s *fixture) flood(prefix string) {
	for i := range 50 {
		go s.session.Mutex(fmt.Sprint(prefix, i)).Do(s.t.Context(), doNothing)
	}
}

func (s *fixture) lockWithDeadline() {
	s.beginFault()
	s.noteResult(s.doWithin(s.lock, 1500*time.Millisecond))
}

func (s *fixture) doWithin(lock *mutex.Leased, deadline time.Duration) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), deadline)
	defer cancel()
	return lock.Do(ctx, doNothing)
}

func (s *fixture) lockConcurrently() {
	s.beginFault()
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() { s.noteResult(s.doWithin(s.lock, 1500*time.Millisecond)) })
		time.Sleep(50 * time.Millisecond)
	}
	all.Wait()
}

// lockNewKeysBriefly records the first and the last of several calls, each with a key of its own.
func (s *fixture) lockNewKeysBriefly() {
	s.beginFault()
	const calls = 4
	for i := 1; i <= calls; i++ {
		err := s.doWithin(s.session.Mutex(fmt.Sprint("order/", i)), 400*time.Millisecond)
		if i == 1 || i == calls {
			s.noteResult(err)
		}
	}
}

func (s *fixture) tryWhileAnotherCallWaits() {
	s.beginFault()
	go s.lock.Do(s.t.Context(), doNothing)
	time.Sleep(1500 * time.Millisecond)
	s.noteResult(s.lock.TryDo(s.t.Context(), doNothing))
}

// jobTime is how long a job works under the lock. It exceeds the lease's TTL.
const jobTime = 11 * time.Second

func (s *fixture) holdInDo() {
	s.noteResult(s.lock.Do(s.t.Context(), func(context.Context) error {
		s.beginFault()
		time.Sleep(jobTime)
		return nil
	}))
}

func (s *fixture) holdUntilCancelled() {
	s.noteResult(s.lock.Do(s.t.Context(), func(ctx context.Context) error {
		s.beginFault()
		sleep.For(ctx, jobTime)
		return ctx.Err()
	}))
}

func (s *fixture) finishJobInFault() {
	s.noteResult(s.lock.Do(s.t.Context(), func(context.Context) error {
		s.beginFault()
		return nil
	}))
}

func (s *fixture) lockLocker() {
	s.beginFault()
	go func() {
		defer func() { _ = recover() }() // Lock panics when the test ends
		mutex.Locker(s.t.Context(), s.lock).Lock()
	}()
	time.Sleep(jobTime)
}

func (s *fixture) holdLocker() {
	locker := mutex.Locker(s.t.Context(), s.lock)
	locker.Lock()
	defer locker.Unlock()
	s.beginFault()
	time.Sleep(jobTime)
}

// noteResult records the text of a call's error, and which sentinel errors it matches.
func (s *fixture) noteResult(err error) {
	if err == nil {
		return
	}
	var matches []string
	for name, target := range map[string]error{
		"ErrHeld": mutex.ErrHeld, "ErrLost": mutex.ErrLost, "ErrBacklog": mutex.ErrBacklog,
		"ErrUnavailable": backend.ErrUnavailable, "DeadlineExceeded": context.DeadlineExceeded,
	} {
		if errors.Is(err, target) {
			matches = append(matches, name)
		}
	}
	slices.Sort(matches)
	s.note("error", err)
	s.note("is", matches)
}

func (s *fixture) note(label string, value any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := measuredTime.ReplaceAllString(fmt.Sprint(value), "$1 …s")
	s.messages = append(s.messages, fmt.Sprintf("  %-6s%s", label, text))
}

func (s *fixture) transcript() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.messages) == 0 {
		return []string{"  no error"}
	}
	return slices.Clone(s.messages)
}

// reportHandler notes what the session logs. It leaves out the warnings of a quorum about its
// nodes, which come in any order.
type reportHandler struct {
	slog.Handler
	fixture *fixture
}

func (h reportHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelError }

func (h reportHandler) Handle(_ context.Context, r slog.Record) error {
	h.fixture.note("log", r.Message)
	for attr := range r.Attrs {
		if attr.Key == "error" {
			h.fixture.note(attr.Key, attr.Value)
		}
	}
	return nil
}
