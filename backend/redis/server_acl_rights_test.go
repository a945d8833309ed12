package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// rightsCase is a use of the backend, with the rights that it needs.
type rightsCase struct {
	rights []string // the rights under test; each one is necessary

	// otherRights are rights that this case needs too, but that other cases test.
	otherRights []string

	nodes int
	// do runs the case, and returns what went wrong.
	do func(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error
}

// rightsCases returns a case for each row of the table in doc/security.md.
func rightsCases(f redistest.Flavour) map[string]rightsCase {
	all := map[string]rightsCase{
		"wake-ups":               {rights: append(slices.Clone(wakeRights), "&distmutex:1:wake*"), otherRights: scriptRights, nodes: 1, do: checkWakeUps},
		"the hand-off queue":     {rights: queueRights[1:], otherRights: slices.Concat(scriptRights, queueRights[:1], wakeRights, []string{"&distmutex:1:wake*"}), nodes: 1, do: usesHandoffQueue},
		"the ticket queue":       {rights: queueRights, otherRights: slices.Concat(scriptRights, guardRights, wakeRights, []string{"&distmutex:1:wake*"}), nodes: 1, do: usesTicketQueue},
		"open":                   {rights: []string{"+info"}, otherRights: scriptRights, nodes: 1, do: tryOpen},
		"another database":       {rights: []string{"+select"}, otherRights: slices.Concat(scriptRights, queueRights, []string{"+info"}), nodes: 1, do: tryOpenDatabase},
		"tokens":                 {rights: strings.Fields("+evalsha +eval +get +set +time"), nodes: 1, do: tryDrawToken},
		"tokens without scripts": {rights: strings.Fields("+watch +get +time +multi +set +exec"), nodes: 1, do: tryDrawToken},
	}
	native := map[redistest.Flavour]string{redistest.Redis8: "+delex", redistest.Valkey9: "+delifeq"}
	if rights := strings.Fields(native[f]); len(rights) > 0 {
		all["native commands"] = rightsCase{rights: rights, otherRights: scriptRights, nodes: 1, do: checkNativeRelease}
	}
	for name, m := range usageModes {
		all[name] = rightsCase{rights: m.rights, nodes: m.nodes, do: func(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error {
			b := m.open(t, s, as)
			err := errors.Join(exerciseLock(t, b)...)
			mustClose(t, b)
			if err == nil && m.plain {
				err = checkNothingWatched(t, s[0], as)
			}
			if err != nil && !isPermissionError(err) && !errors.Is(err, errExtraCost) {
				t.Errorf("got %v, want a refusal in words", err)
			}
			return err
		}}
	}
	return all
}

// Each case succeeds with the rights that doc/security.md lists, and fails if any one of them is
// missing.
func TestEachRightIsNeeded(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		t.Parallel()
		servers := redistest.Start(t, f, 3)
		for name, d := range rightsCases(f) {
			t.Run(name, func(t *testing.T) {
				if err := d.runWith(t, servers, d.rights); err != nil {
					t.Errorf("with %v: %v", d.rights, err)
				}
				effort.Long(t, "that no right can be left out")
				for i, right := range d.rights {
					var err error
					// Try up to three times. On a busy server, a short Wait may time out before the
					// server reports the missing right.
					for try := 0; try < 3 && err == nil; try++ {
						err = d.runWith(t, servers, slices.Delete(slices.Clone(d.rights), i, i+1))
					}
					if err == nil {
						t.Errorf("without %s nothing is amiss", right)
					}
				}
			})
		}
	})
}

// runWith runs the case as a user with these rights.
func (d rightsCase) runWith(t *testing.T, servers []*redistest.Server, rights []string) error {
	t.Helper()
	servers = servers[:d.nodes]
	as := createUser(t, servers, slices.Concat(d.otherRights, rights, []string{"~*"})...)
	for _, s := range servers {
		s.Wipe()
		s.Client().ScriptFlush(t.Context())
		s.Client().ConfigResetStat(t.Context())
	}
	if !slices.Contains(slices.Concat(d.rights, d.otherRights), "+dbsize") { // a quorum declares its servers itself
		servers[0].DeclareNew()
	}
	return d.do(t, servers, as)
}

// usesHandoffQueue exercises the hand-off queue, and returns any error. One waiter gives up, and
// another gets the lock when it expires.
func usesHandoffQueue(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error {
	b, ctx := backendAsUser(t, s[0], nil, as), t.Context()
	// On a busy machine the short lease below can end before anybody queues, so begin with a long one.
	if err := handOver(t, b, s[0].Client()); err != nil {
		return err
	}
	first, err := b.Acquire(ctx, newLease("k", 200*time.Millisecond))
	if err != nil {
		return err
	}
	given := newLease("k", 10*time.Second)
	brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if _, err := b.Wait(brief, given); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	next := newLease("k", 10*time.Second)
	got := make(chan error, 1)
	go func() {
		_, err := b.Wait(ctx, next)
		got <- err
	}()
	err = errors.Join(b.Release(ctx, given), <-got, b.Release(ctx, next))
	_ = b.Release(ctx, first) // this lease has expired
	return err
}

// handOver releases a lock when a waiter has joined its queue, or has failed to.
func handOver(t *testing.T, b *redis.Backend, direct *goredis.Client) error {
	ctx, next := t.Context(), newLease("long", 20*time.Second)
	held := mustAcquire(t, b, newLease("long", 20*time.Second))
	got := make(chan error, 1)
	go func() {
		_, err := b.Wait(ctx, next)
		got <- err
	}()
	eventually(t, "the waiter joins or fails", func() bool { return len(got) > 0 || direct.ZCard(ctx, redis.HandoffKey("long")).Val() > 0 })
	return errors.Join(b.Release(ctx, held), <-got, b.Release(ctx, next))
}

// usesTicketQueue exercises the queue of a one-node quorum, and returns any error. One waiter gives
// up, and another is notified of a release.
func usesTicketQueue(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error {
	q, c, ctx := newUndeclaredQuorum(t, redistest.Addrs(s), &redis.Options{Logger: slog.New(slog.DiscardHandler)}, as), s[0].Client(), t.Context()
	mustDeclareNew(t, q)
	holder := mustAcquire(t, q, newLease("k", 10*time.Second))
	// Act as a holder that has waited, so that its release notifies the next waiter.
	holder.Ticket = "1 1-holder"
	queued := func() int64 { return c.ZCard(ctx, redis.TicketQueueKey("k")).Val() }
	wait := func(ctx context.Context, want backend.Lease) <-chan error {
		got := make(chan error, 1)
		go func() {
			_, err := q.Wait(ctx, want)
			got <- err
		}()
		// Wait for the waiter to join the queue, but ignore a time-out: a user that lacks the ACL
		// rights never joins.
		trueWithin(time.Second, func() bool { return queued() > 0 }, c)
		return got
	}
	var errs []error
	brief, cancel := context.WithCancel(ctx)
	defer cancel()
	gone := newLease("k", 10*time.Second)
	waited := wait(brief, gone)
	if queued() != 1 {
		errs = append(errs, fmt.Errorf("%w: it is not in the queue", errExtraCost))
	}
	cancel()
	<-waited
	if err := q.Release(ctx, gone); err != nil || queued() != 0 {
		errs = append(errs, fmt.Errorf("%w: the entry is kept (%v)", errExtraCost, err))
	}
	waited = wait(ctx, newLease("k", 10*time.Second))
	mustRelease(t, q, holder)
	if c.Exists(ctx, redis.TurnKey("k")).Val() != 1 {
		errs = append(errs, fmt.Errorf("%w: nobody is told of a turn", errExtraCost))
	}
	if err := <-waited; err != nil {
		t.Errorf("wait: %v", err)
	}
	return errors.Join(errs...)
}

func tryOpen(t *testing.T, s []*redistest.Server, _ func(*goredis.Options)) error {
	b, err := openForSlowMachine(t, nil, "redis://app:p%40ss@"+s[0].Addr)
	if err == nil {
		mustClose(t, b)
	}
	return err
}

func tryOpenDatabase(t *testing.T, s []*redistest.Server, _ func(*goredis.Options)) error {
	b, err := openForSlowMachine(t, nil, "redis://app:p%40ss@"+s[0].Addr+"/1")
	if err != nil {
		return err
	}
	return errors.Join(exerciseLock(t, b)...)
}

func tryDrawToken(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error {
	c := goredis.NewClient(optionsOf(s[0], as))
	defer c.Close()
	tokens, err := redis.NewTokens(c)
	if err == nil {
		_, err = tokens.Next(t.Context(), "k", 0)
	}
	return err
}

// errExtraCost marks a call that succeeds, but at a higher cost.
var errExtraCost = errors.New("it costs more than it has to")

// checkNativeRelease checks that a lock is released natively.
func checkNativeRelease(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error {
	b := backendAsUser(t, s[0], &redis.Options{Unordered: true, Logger: slog.New(slog.DiscardHandler)}, as)
	warmUp(t, b)
	admin := s[0].Client()
	admin.ConfigResetStat(t.Context())
	held := mustAcquire(t, b, newLease("k", 20*time.Second))
	err := errors.Join(b.Renew(t.Context(), held), b.Release(t.Context(), held))
	const want = 2
	if got := commandCounts(t, admin)["evalsha"]; err == nil && got != want {
		err = fmt.Errorf("%w: %d scripts, not %d", errExtraCost, got, want)
	}
	return err
}

// checkNothingWatched checks that a failed renewal leaves no key watched on its connection.
// Otherwise go-redis closes the connection. In its version 9.23, the next transaction on that
// connection fails instead, and has to be repeated.
func checkNothingWatched(t *testing.T, s *redistest.Server, as func(*goredis.Options)) error {
	o := optionsOf(s, as)
	o.PoolSize = 1
	c := goredis.NewClient(o)
	b, admin, ctx := newBackendWithOptions(t, c, &redis.Options{Plain: true, Logger: slog.New(slog.DiscardHandler)}), s.Client(), t.Context()
	held, err := b.Acquire(ctx, newLease("mine", 20*time.Second))
	if err != nil {
		return err
	}
	if err := b.Renew(ctx, newLease("changed", time.Second)); !errors.Is(err, backend.ErrLost) {
		return err
	}
	if c.PoolStats().StaleConns > 0 {
		return fmt.Errorf("%w: a connection was closed", errExtraCost)
	}
	admin.Set(ctx, "changed", "by another", time.Second)
	admin.ConfigResetStat(ctx)
	err = errors.Join(b.Renew(ctx, held), b.Release(ctx, held))
	if got := commandCounts(t, admin)["exec"]; err == nil && got != 2 {
		err = fmt.Errorf("%w: %d transactions, not 2", errExtraCost, got)
	}
	return err
}

// checkWakeUps checks that a waiter is woken, and that the subscriber can ping and unsubscribe.
func checkWakeUps(t *testing.T, s []*redistest.Server, as func(*goredis.Options)) error {
	var log logBuffer
	b := backendAsUser(t, s[0], &redis.Options{Unordered: true, Logger: slog.New(slog.NewTextHandler(&log, nil))}, as)
	b.SetHeartbeat(100 * time.Millisecond)
	blind := func() bool { return strings.Contains(log.String(), "can't subscribe") }
	held := mustAcquire(t, b, newLease("k", 20*time.Second))
	other := mustAcquire(t, b, newLease("other", 20*time.Second))
	woken, stays := startWait(t, b, t.Context(), "k"), startWait(t, b, t.Context(), "other")
	eventually(t, "the waiters listen, or can't", func() bool {
		// After a slow answer the subscriber reconnects, which wakes all waiters. Start them again.
		if len(woken) > 0 {
			woken = startWait(t, b, t.Context(), "k")
		}
		if len(stays) > 0 {
			stays = startWait(t, b, t.Context(), "other")
		}
		return blind() || b.Listening("k") && b.Listening("other")
	})
	admin := s[0].Client()
	awaitWaiterRegistered(t, admin, "k")
	mustRelease(t, b, held)
	if err := <-woken; err != nil {
		t.Errorf("wait: %v", err)
	}
	err := errors.New("there are no wake-ups")
	if commandCounts(t, admin)["publish"] > 0 {
		eventually(t, "the connection is looked after, or can't be", func() bool {
			got := commandCounts(t, admin)
			if got["unsubscribe"] > 0 && got["ping"] > 0 {
				err = nil
			}
			// If the Wait for "other" has returned, restart it to keep one waiter subscribed.
			if err != nil && len(stays) > 0 {
				<-stays
				stays = startWait(t, b, t.Context(), "other")
				// Wait for "k" again, to cause another UNSUBSCRIBE. After a slow reply, the
				// subscriber may have closed its connection before it sent the first one.
				<-startWait(t, b, t.Context(), "k")
			}
			return err == nil || blind()
		})
	}
	if blind() {
		err = errors.New("there are no wake-ups")
	}
	mustRelease(t, b, other)
	<-stays
	return err
}
