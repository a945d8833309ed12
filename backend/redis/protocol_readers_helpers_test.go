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

// The constants of lua/lib/readers.lua and lua/lib/admission.lua.
const (
	writerSilence = 4 * time.Second
	gapPeriod     = 20 * time.Second
	gapDrain      = 2 * time.Second
)

// readTerm is the term of leases that no stall and no test ends.
const readTerm = time.Hour

// waitingKinds are the places in which readers and writers wait.
var waitingKinds = []string{"handoff", "tickets", "unordered"}

// library is one key of one server, with readers and writers of one protocol. Its failures begin
// with "noticed", since the mutants of the scripts run the same scenarios.
type library struct {
	t       *testing.T
	kind    string
	key     string
	server  *redistest.Server
	raw     *goredis.Client
	b       *redis.Backend
	connect func() *goredis.Client
}

func newLibrary(t *testing.T, s *redistest.Server, kind string, connect func() *goredis.Client) *library {
	l := &library{t: t, kind: kind, key: crand.Text(), server: s, raw: s.Look(), connect: connect}
	l.b = l.client()
	return l
}

// client returns the backend of another process.
func (l *library) client() *redis.Backend {
	b := silent(l.t, l.connect(), redis.Options{Unordered: l.kind == "unordered", MaxTTL: readTerm})
	if l.kind == "tickets" {
		b.UseTicketQueue()
	}
	return b
}

func (l *library) fatalf(format string, args ...any) {
	l.t.Helper()
	l.t.Fatalf("noticed: "+format, args...)
}

func (l *library) check(ok bool, format string, args ...any) {
	l.t.Helper()
	if !ok {
		l.fatalf(format, args...)
	}
}

func (l *library) want(what string, got, want error) {
	l.t.Helper()
	l.check(errors.Is(got, want), "%s: got %v, want %v", what, got, want)
}

// soon waits for what the server or a waiter is about to do. Stalls hardly count.
func (l *library) soon(what string, ok func() bool) {
	l.t.Helper()
	l.check(promptly(5*time.Second, ok, l.raw), "it does not happen that %s", what)
}

// needsClock skips a scenario if the server's clock can't be moved.
func (l *library) needsClock() {
	if err := l.server.FixedClock(); err != nil {
		l.t.Skipf("not checked: %v", err)
	}
}

// setClockTo sets the server's clock forward to a moment of the period in which gaps are left.
func (l *library) setClockTo(phase time.Duration) {
	now := time.Duration(l.raw.Time(l.t.Context()).Val().UnixNano())
	l.server.MoveClock((phase - now%gapPeriod + gapPeriod) % gapPeriod)
}

func (l *library) reader(ttl time.Duration) backend.Lease {
	want := lease(l.key, ttl)
	want.Reader = true
	return want
}

func (l *library) writer() backend.Lease { return lease(l.key, readTerm) }

func (l *library) acquire(want backend.Lease) backend.Lease {
	l.t.Helper()
	got, err := l.b.Acquire(l.t.Context(), want)
	l.check(err == nil && got.Shared == want.Reader && got.Token > 0, "acquire (reader: %v): shared %v, token %d, %v", want.Reader, got.Shared, got.Token, err)
	return got
}

func (l *library) read() backend.Lease {
	l.t.Helper()
	return l.acquire(l.reader(readTerm))
}

func (l *library) refused(why string, want backend.Lease) backend.Lease {
	l.t.Helper()
	seen, err := l.b.Acquire(l.t.Context(), want)
	l.want(why, err, backend.ErrHeld)
	return seen
}

// admits reports whether a new reader gets in, and releases it.
func (l *library) admits() bool {
	got, err := l.b.Acquire(l.t.Context(), l.reader(readTerm))
	return err == nil && l.b.Release(l.t.Context(), got) == nil
}

func (l *library) release(held ...backend.Lease) {
	l.t.Helper()
	for _, one := range held {
		l.want("release", l.b.Release(l.t.Context(), one), nil)
	}
}

func (l *library) renew(held backend.Lease) error { return l.b.Renew(l.t.Context(), held) }

func (l *library) inspect() backend.Inspection {
	l.t.Helper()
	seen, err := l.b.Inspect(l.t.Context(), l.key)
	l.want("inspect", err, nil)
	return seen
}

func (l *library) left() time.Duration { return l.raw.PTTL(l.t.Context(), l.key).Val() }

// awaited reports whether a writer has polled since the last reader's script.
func (l *library) awaited() bool {
	return !strings.HasPrefix(l.raw.Get(l.t.Context(), l.key).Val(), redis.Unawaited)
}

// caller waits for the key in a process of its own, as package mutex would.
type caller struct {
	l      *library
	b      *redis.Backend
	cancel func()
	ended  chan struct{}
	lease  backend.Lease // its grant, or its last attempt
	err    error
}

// enter starts a caller, and returns when it waits.
func (l *library) enter(want backend.Lease) *caller {
	l.t.Helper()
	ctx, cancel := context.WithCancel(l.t.Context())
	c := &caller{l: l, b: l.client(), cancel: cancel, ended: make(chan struct{}), lease: want}
	if l.kind == "tickets" {
		c.lease.Ticket = ticketAt(l.raw.Time(ctx).Val())
	}
	before, polls := l.inspect().Waiting, l.polls()
	go func() {
		defer close(c.ended)
		c.lease, c.err = waitAndAcquire(ctx, c.b, c.lease)
	}()
	l.t.Cleanup(func() { <-c.ended })
	l.soon("the caller waits", func() bool {
		if l.kind == "unordered" {
			return c.b.Listening(l.key) && l.polls() > polls && (want.Reader || l.awaited())
		}
		return c.b.Listening(l.key) && l.inspect().Waiting > before
	})
	return c
}

func ticketAt(came time.Time) string { return fmt.Sprint(came.UnixMicro(), "-", crand.Text()) }

// polls counts the scripts that the server has run.
func (l *library) polls() int {
	n := stats(l.t, l.raw)
	return n["eval"] + n["evalsha"]
}

// pollLast makes the last waiter of the queue, a writer, poll now.
func (l *library) pollLast() {
	waiters, sign := redis.HandoffKey(l.key), ""
	if l.kind == "tickets" {
		waiters, sign = redis.TicketQueueKey(l.key), "?"
	}
	before := l.polls()
	for _, entry := range l.raw.ZRange(l.t.Context(), waiters, -1, -1).Val() {
		words := strings.Fields(entry)
		l.raw.Publish(l.t.Context(), words[1], sign+words[0])
	}
	l.soon("the last waiter polls", func() bool { return l.polls() > before })
}

// waitingBackend is one server, or a quorum.
type waitingBackend interface {
	backend.Backend
	backend.Waiter
}

// waitAndAcquire returns a grant, or with an error the attempt that the caller has to release.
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

func (c *caller) done() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// gets waits for the caller's grant, which must come without a poll.
func (c *caller) gets(who string) backend.Lease {
	c.l.t.Helper()
	c.l.check(promptly(unpolled, c.done, c.l.raw), "%s does not get the lock at once", who)
	c.l.check(c.err == nil && c.lease.Shared == c.lease.Reader, "%s: shared %v, %v", who, c.lease.Shared, c.err)
	if c.lease.TTL < readTerm { // it was passed on for a short term
		c.lease.TTL = readTerm
		c.l.want("renewal of "+who, c.l.renew(c.lease), nil)
	}
	return c.lease
}

// hang ends the caller's polls. Its entry and its subscription stay, as those of a stopped process do.
func (c *caller) hang() {
	c.cancel()
	<-c.ended
}

func (c *caller) giveUp() {
	c.l.t.Helper()
	c.hang()
	c.l.want("release of a waiter", c.b.Release(c.l.t.Context(), c.lease), nil)
}
