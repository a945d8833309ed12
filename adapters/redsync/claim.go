package redsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/adapters/redsync/redis"
	"github.com/distmutex/distmutex/backend"
)

// claim is the tries of a Lock on the servers, and the hold that results from them.
//
// Requests may outlive their calls, and an Option may change the settings then. So they use copies.
type claim struct {
	value       string // of the latest try
	valuePrefix string // of the values of all tries; empty if the program gave the value
	tries       int
	undone      bool // the latest try has failed, and may have had a grant to undo
	queues      []requestQueue
	customValue bool // the program chose the value, so a key with it may be another's
	wonEarly    bool // its release is not announced: see plainlock.Waiter

	mu         sync.Mutex
	validUntil time.Time
}

func newClaim(nodes []*node, value string) *claim {
	c := &claim{value: value, queues: make([]requestQueue, len(nodes))}
	for i, n := range nodes {
		c.queues[i].node = n
	}
	return c
}

// valuePrefixLength leaves 96 random bits, and room for eight digits in a value of the original's length.
const valuePrefixLength = 16

// nextValue returns the value of a new try. It must differ from any that was undone, since that undo may
// arrive after this try has won. The original calls the program's function once for a Lock, so we call
// it again only after an undo.
func (c *claim) nextValue(s *settings) (string, error) {
	c.tries++
	switch {
	case !c.customValue:
		return fmt.Sprintf("%s%08d", c.valuePrefix, c.tries), nil
	case c.undone:
		return s.newValue()
	}
	return c.value, nil
}

// try asks for the lock once, and undoes that if it fails.
func (c *claim) try(ctx context.Context, s *settings, settled func(answers) bool) error {
	key, expiry := s.key, s.expiry
	value, err := c.nextValue(s)
	if err != nil {
		return err
	}
	c.value = value
	start := time.Now()
	expires := start.Add(expiry)
	ctx, cancel := context.WithTimeout(ctx, s.shareOfExpiry(s.timeoutShare))
	got := c.runRound(ctx, cancel, round{settled: settled, failFast: s.failFast, send: func(conn redis.Conn, l *requestQueue) answer {
		a := setIfFree(conn, key, value, expiry)
		// A refusal may answer the client's own repetition of a request that was granted.
		l.mayDelete = a.vote == voteAgreed || !c.customValue
		c.disownIfExpired(l, expires)
		return a
	}})
	if got.hasMajority(voteAgreed) && c.startTerm(s, start) {
		return nil
	}
	c.undone = got.count(voteAgreed)+got.count(votePending) > 0
	c.undo(ctx, key, value, expires, got)
	return cmp.Or(got.err(), ErrFailed)
}

// disownIfExpired gives up the key of a try that has outlasted its expiry, if the next holder may have
// set the same value since.
func (c *claim) disownIfExpired(l *requestQueue, expires time.Time) {
	if c.customValue && !time.Now().Before(expires) {
		l.mayDelete = false
	}
}

// settledWithoutLaggards ends an early try. Woken waiters often split the servers among themselves,
// and would all block the lock while they wait for a dead one to decide.
func (c *claim) settledWithoutLaggards(got answers) bool {
	return got.settled() || got.count(voteRefused) > 0 && c.onlyLaggardsLeft(got)
}

// undo deletes what a failed try may have set, and waits for the servers that answered the try. It
// wakes nobody, or waiters would keep waking each other.
func (c *claim) undo(ctx context.Context, key, value string, expires time.Time, try answers) {
	settled := func(undone answers) bool {
		for i, a := range try {
			if (a.vote == voteAgreed || a.vote == voteRefused) && undone[i].vote == votePending {
				return false
			}
		}
		return true
	}
	ctx, cancel := plainlock.ForRelease(ctx)
	c.runRound(ctx, cancel, round{settled: settled, failFast: true, isRelease: true, send: func(conn redis.Conn, l *requestQueue) answer {
		c.disownIfExpired(l, expires)
		if !l.mayDelete {
			return answer{vote: voteSkipped}
		}
		l.mayDelete = false
		return runScript(conn, releaseScript, key, value, "", c.valuePrefix)
	}})
}

func (c *claim) unlock(ctx context.Context, s *settings) (bool, error) {
	key := s.key
	ctx, cancel := plainlock.ForRelease(ctx)
	got := c.runRound(ctx, cancel, round{settled: answers.settled, failFast: s.failFast, isRelease: true, send: func(conn redis.Conn, l *requestQueue) answer {
		if c.customValue && !l.mayDelete { // the next holder may be there already
			return freeOrTaken(conn, key)
		}
		channel := ""
		if !c.wonEarly && plainlock.Announces(l.node.client, key) {
			channel = plainlock.ChannelPrefix + key
		}
		return runScript(conn, releaseScript, key, c.value, channel, c.valuePrefix)
	}})
	if !got.hasMajority(voteAgreed) {
		return false, got.err()
	}
	return true, nil
}

func (c *claim) extend(ctx context.Context, s *settings) (bool, error) {
	key, expiry := s.key, s.expiry
	ifFree := "refuse"
	if s.retakeOnExtend {
		ifFree = "take"
	}
	start := time.Now()
	ctx, cancel := context.WithCancel(ctx)
	got := c.runRound(ctx, cancel, round{settled: answers.settled, failFast: s.failFast, send: func(conn redis.Conn, l *requestQueue) answer {
		a := runScript(conn, extendScript, key, c.value, expiry.Milliseconds(), ifFree, c.valuePrefix)
		l.mayDelete = l.mayDelete || a.vote == voteAgreed
		return a
	}})
	if !got.hasMajority(voteAgreed) {
		return false, got.err()
	}
	if !c.startTerm(s, start) {
		return false, ErrExtendFailed
	}
	return true, nil
}

func (c *claim) valid(ctx context.Context, s *settings) (bool, error) {
	key := s.key
	ctx, cancel := context.WithCancel(ctx)
	got := c.runRound(ctx, cancel, round{settled: answers.settled, failFast: s.failFast, send: func(conn redis.Conn, _ *requestQueue) answer {
		return hasValue(conn, key, c.value)
	}})
	return got.hasMajority(voteAgreed), got.err()
}

// startTerm notes an expiry that counts from start, unless it is over already.
func (c *claim) startTerm(s *settings, start time.Time) bool {
	end := start.Add(s.expiry - s.shareOfExpiry(s.driftShare))
	if !time.Now().Before(end) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.validUntil = end
	return true
}

func (c *claim) until() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.validUntil
}

func (*claim) token(*settings) backend.Token { return 0 }

func (*claim) context(ctx context.Context, s *settings) (context.Context, context.CancelFunc) {
	return expiring.Ended(ctx, fmt.Errorf("redsync: Context for %q without a session: %w: use redsync.On", s.key, errors.ErrUnsupported))
}
