package redis_test

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// These constants repeat the values in lua/lib/readers.lua and lua/lib/admission.lua.
const (
	writerPollTimeout = 4 * time.Second
	gapPeriod         = 20 * time.Second
	gapDrainTime      = 2 * time.Second
)

// readerTestTTL is a term that outlasts any test and any stall.
const readerTestTTL = time.Hour

// waitingKinds names the ways in which readers and writers can wait.
var waitingKinds = []string{"handoff", "tickets", "unordered"}

// readerRig tests one key on one server, with readers and writers of one protocol. Its failure
// messages begin with "noticed", since the tests of script mutants run the same scenarios and look
// for that word.
type readerRig struct {
	t       *testing.T
	kind    string
	key     string
	server  *redistest.Server
	admin   *goredis.Client
	b       *redis.Backend
	connect func() *goredis.Client
}

func newReaderRig(t *testing.T, s *redistest.Server, kind string, connect func() *goredis.Client) *readerRig {
	l := &readerRig{t: t, kind: kind, key: crand.Text(), server: s, admin: s.Look(), connect: connect}
	l.b = l.client()
	return l
}

// client returns the backend of another process.
func (l *readerRig) client() *redis.Backend {
	b := newQuietBackend(l.t, l.connect(), redis.Options{Unordered: l.kind == "unordered", MaxTTL: readerTestTTL})
	if l.kind == "tickets" {
		b.UseTicketQueue()
	}
	return b
}

func (l *readerRig) fatalf(format string, args ...any) {
	l.t.Helper()
	l.t.Fatalf("noticed: "+format, args...)
}

func (l *readerRig) check(ok bool, format string, args ...any) {
	l.t.Helper()
	if !ok {
		l.fatalf(format, args...)
	}
}

func (l *readerRig) wantErr(what string, got, want error) {
	l.t.Helper()
	l.check(errors.Is(got, want), "%s: got %v, want %v", what, got, want)
}

// waitUntil fails the test unless ok becomes true within a few seconds. Like trueWithin, it allows
// extra time if the machine stalls.
func (l *readerRig) waitUntil(what string, ok func() bool) {
	l.t.Helper()
	l.check(trueWithin(5*time.Second, ok, l.admin), "it does not happen that %s", what)
}

// needsClock skips a scenario if the server's clock can't be moved.
func (l *readerRig) needsClock() {
	if err := l.server.FixedClock(); err != nil {
		l.t.Skipf("not checked: %v", err)
	}
}

// setClockTo advances the server's clock until its time modulo gapPeriod equals phase.
func (l *readerRig) setClockTo(phase time.Duration) {
	now := time.Duration(l.admin.Time(l.t.Context()).Val().UnixNano())
	l.server.MoveClock((phase - now%gapPeriod + gapPeriod) % gapPeriod)
}

func (l *readerRig) reader(ttl time.Duration) backend.Lease {
	want := newLease(l.key, ttl)
	want.Reader = true
	return want
}

func (l *readerRig) writer() backend.Lease { return newLease(l.key, readerTestTTL) }

func (l *readerRig) acquire(want backend.Lease) backend.Lease {
	l.t.Helper()
	got, err := l.b.Acquire(l.t.Context(), want)
	l.check(err == nil && got.Shared == want.Reader && got.Token > 0, "acquire (reader: %v): shared %v, token %d, %v", want.Reader, got.Shared, got.Token, err)
	return got
}

func (l *readerRig) mustRead() backend.Lease {
	l.t.Helper()
	return l.acquire(l.reader(readerTestTTL))
}

func (l *readerRig) wantRefused(why string, want backend.Lease) backend.Lease {
	l.t.Helper()
	seen, err := l.b.Acquire(l.t.Context(), want)
	l.wantErr(why, err, backend.ErrHeld)
	return seen
}

// admitsReader reports whether a new reader gets in, and releases it.
func (l *readerRig) admitsReader() bool {
	got, err := l.b.Acquire(l.t.Context(), l.reader(readerTestTTL))
	return err == nil && l.b.Release(l.t.Context(), got) == nil
}

func (l *readerRig) release(held ...backend.Lease) {
	l.t.Helper()
	for _, one := range held {
		l.wantErr("release", l.b.Release(l.t.Context(), one), nil)
	}
}

func (l *readerRig) renew(held backend.Lease) error { return l.b.Renew(l.t.Context(), held) }

func (l *readerRig) inspect() backend.Inspection {
	l.t.Helper()
	seen, err := l.b.Inspect(l.t.Context(), l.key)
	l.wantErr("inspect", err, nil)
	return seen
}

func (l *readerRig) lockTTL() time.Duration { return l.admin.PTTL(l.t.Context(), l.key).Val() }

// writerHasPolled reports whether a writer has polled since a reader last ran a script.
func (l *readerRig) writerHasPolled() bool {
	return !strings.HasPrefix(l.admin.Get(l.t.Context(), l.key).Val(), redis.Unawaited)
}

// backgroundWaiter waits for the key in a process of its own, as package mutex would.
type backgroundWaiter struct {
	l      *readerRig
	b      *redis.Backend
	cancel func()
	ended  chan struct{}
	lease  backend.Lease // its grant, or its last attempt
	err    error
}

// startWaiter starts a backgroundWaiter, and returns once it is waiting.
func (l *readerRig) startWaiter(want backend.Lease) *backgroundWaiter {
	l.t.Helper()
	ctx, cancel := context.WithCancel(l.t.Context())
	c := &backgroundWaiter{l: l, b: l.client(), cancel: cancel, ended: make(chan struct{}), lease: want}
	if l.kind == "tickets" {
		c.lease.Ticket = ticketAt(l.admin.Time(ctx).Val())
	}
	before, polls := l.inspect().Waiting, l.scriptCount()
	go func() {
		defer close(c.ended)
		c.lease, c.err = waitAndAcquire(ctx, c.b, c.lease)
	}()
	l.t.Cleanup(func() { <-c.ended })
	l.waitUntil("the caller waits", func() bool {
		if l.kind == "unordered" {
			return c.b.Listening(l.key) && l.scriptCount() > polls && (want.Reader || l.writerHasPolled())
		}
		return c.b.Listening(l.key) && l.inspect().Waiting > before
	})
	return c
}

func ticketAt(came time.Time) string { return fmt.Sprint(came.UnixMicro(), "-", crand.Text()) }

// scriptCount counts the scripts that the server has run.
func (l *readerRig) scriptCount() int {
	n := commandCounts(l.t, l.admin)
	return n["eval"] + n["evalsha"]
}

// makeLastWaiterPoll makes the last waiter of the queue, a writer, poll now.
func (l *readerRig) makeLastWaiterPoll() {
	waiters, sign := redis.HandoffKey(l.key), ""
	if l.kind == "tickets" {
		waiters, sign = redis.TicketQueueKey(l.key), "?"
	}
	before := l.scriptCount()
	for _, entry := range l.admin.ZRange(l.t.Context(), waiters, -1, -1).Val() {
		words := strings.Fields(entry)
		l.admin.Publish(l.t.Context(), words[1], sign+words[0])
	}
	l.waitUntil("the last waiter polls", func() bool { return l.scriptCount() > before })
}

// waitingBackend is one server, or a quorum.
type waitingBackend interface {
	backend.Backend
	backend.Waiter
}

// waitAndAcquire calls Wait and Acquire until it has the lock. After an error it returns the lease
// of the last attempt, which the caller must release.
func waitAndAcquire(ctx context.Context, b waitingBackend, want backend.Lease) (backend.Lease, error) {
	for {
		got, err := b.Wait(ctx, want)
		if err == nil && got.TTL == 0 {
			want.Ticket, want.Start = got.Ticket, time.Now()
			got, err = b.Acquire(ctx, want)
		}
		switch {
		case err == nil:
			return got, nil
		case !errors.Is(err, backend.ErrHeld):
			return want, err
		}
		want.Owner = crand.Text()
	}
}

func (c *backgroundWaiter) done() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// wantGrant waits for the caller's grant, which must come without a poll.
func (c *backgroundWaiter) wantGrant(who string) backend.Lease {
	c.l.t.Helper()
	c.l.check(trueWithin(wakeUpLimit, c.done, c.l.admin), "%s does not get the lock at once", who)
	c.l.check(c.err == nil && c.lease.Shared == c.lease.Reader, "%s: shared %v, %v", who, c.lease.Shared, c.err)
	c.l.check(c.lease.TTL == readerTestTTL, "%s: a term of %v, want %v", who, c.lease.TTL, readerTestTTL)
	return c.lease
}

// hang simulates a paused process: the waiter stops polling, but keeps its queue entry and its
// subscription.
func (c *backgroundWaiter) hang() {
	c.cancel()
	<-c.ended
}

func (c *backgroundWaiter) giveUp() {
	c.l.t.Helper()
	c.hang()
	c.l.wantErr("release of a waiter", c.b.Release(c.l.t.Context(), c.lease), nil)
}
