package selftest_test

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/faultlink"
)

// faultyClient is a client of a simStore whose calls a test can replace with faulty ones.
type faultyClient struct {
	*backendtest.Double // wraps the simConn
	*simConn
	close func()
}

// clientDefect returns a defect that applies spoil to each client.
func clientDefect(spoil func(*faultyClient)) *simDefect {
	return &simDefect{client: func(c *simConn) backend.Backend {
		bad := &faultyClient{Double: backendtest.New(c), simConn: c}
		spoil(bad)
		return bad
	}}
}

var lostReplyFaults = []plantedFault{
	{fault: "its own value taken for another's", id: "lost/acquire", defect: &simDefect{refusesRepeat: true}},
	{fault: "a silent Renew taken for a loss", id: "lost/renew", defect: clientDefect(func(c *faultyClient) {
		lostBefore := make(map[string]bool)
		c.OnRenew(func(ctx context.Context, l backend.Lease) error {
			err := c.Link.Renew(ctx, l)
			if lostBefore[l.Owner] = lostBefore[l.Owner] || errors.Is(err, faultlink.ErrReply); lostBefore[l.Owner] {
				return lostError("renew", l)
			}
			return err
		})
	})},
	{fault: "a repeated Release taken for a loss", id: "lost/release", defect: &simDefect{failsRepeatRelease: true}},
	{fault: "no answer counted as a grant", id: "lost/refusal", defect: clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, faultlink.ErrReply) {
				l.Token = backend.Token(time.Now().UnixMicro())
				return l, nil
			}
			return got, err
		})
	})},
	{fault: "no answer counted as contention", id: "lost/acquire", defect: clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, faultlink.ErrReply) {
				err = &backend.Error{Op: "acquire", Key: l.Key, Err: backend.ErrHeld}
			}
			return got, err
		})
	})},
	{fault: "a Release only where a grant was told", id: "lost/undone", defect: clientDefect(func(c *faultyClient) {
		c.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if l.Token == 0 {
				return nil
			}
			return c.Link.Release(ctx, l)
		})
	})},
	{fault: "a new token for a client's own retry", id: "history/lossy", defect: clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, faultlink.ErrReply) {
				got, err = c.Link.Acquire(ctx, l)
				got.Token++
			}
			return got, err
		})
	})},
}

// releaseOvertakesAcquire plants a bug: an Acquire arrives after its Release, and is granted.
func releaseOvertakesAcquire() *simDefect {
	d := clientDefect(func(c *faultyClient) {
		c.OnRelease(func(ctx context.Context, l backend.Lease) error {
			return c.store.Release(context.WithoutCancel(ctx), l)
		})
	})
	d.noTombstones = true
	return d
}

var lateRequestFaults = []plantedFault{
	{fault: "no tombstones", id: "late/overtaken", defect: &simDefect{noTombstones: true}},
	{fault: "a tombstone only where nothing was granted", id: "late/overtaken", defect: &simDefect{fewTombstones: true}},
	{fault: "a tombstone that the first Acquire of a key does not look at", id: "late/overtaken", defect: &simDefect{lateTombstones: true}},
	{fault: "one tombstone for each key", id: "late/overtaken", defect: &simDefect{oneTombstone: true}},
	{fault: "one tombstone for all that never got the key", id: "late/overtaken", defect: &simDefect{oneUndoTombstone: true}},
	{fault: "tombstones that the next grant erases", id: "late/overtaken", defect: &simDefect{briefTombstones: true}},
	{fault: "a call that waits for its answer", id: "late/prompt", defect: clientDefect(func(c *faultyClient) {
		c.OnRenew(func(ctx context.Context, l backend.Lease) error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return c.Link.Renew(context.WithoutCancel(ctx), l)
		})
	})},
	{fault: "a Release that overtakes its Acquire", id: "late/undone", defect: releaseOvertakesAcquire()},
	{fault: "the owner compared by the client, then a Renew by name", id: "late/renew", defect: &simDefect{ignoresOwner: true}},
	{fault: "a Release by GET and then DEL", id: "late/release", defect: clientDefect(func(c *faultyClient) {
		c.OnRelease(func(ctx context.Context, l backend.Lease) error {
			c.store.mu.Lock()
			looked := c.store.rows[l.Key].owner == l.Owner
			c.store.mu.Unlock()
			deliver := make(chan struct{})
			go func() {
				defer close(deliver)
				_ = c.Link.Release(context.WithoutCancel(ctx), l)
				if looked {
					c.store.delete(l.Key)
				}
			}()
			select {
			case <-deliver:
				return nil
			case <-ctx.Done():
				return &backend.Error{Op: "release", Key: l.Key, Err: ctx.Err()}
			}
		})
	})},
	{fault: "a term counted from the reply", id: "late/grant", defect: clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			got.Start = time.Now()
			return got, err
		})
	})},
}

// delete frees a key, whoever has it.
func (s *simStore) delete(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.rows[key]
	e.owner = ""
	s.rows[key] = e
}

var outageFaults = []plantedFault{
	{fault: "a row that stays locked", id: "crash/client", defect: clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if ctx.Err() != nil {
				c.store.lockRow(l.Key, time.Hour) // no COMMIT comes, so the row stays locked
			}
			return got, err
		})
	})},
	{fault: "silence taken for contention", id: "pause/prompt", defect: clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, context.DeadlineExceeded) {
				err = errors.Join(err, backend.ErrHeld)
			}
			return got, err
		})
	})},
	{fault: "an end that nobody notices who slept", id: "pause/term", defect: &simDefect{pauseStopsExpiry: true}},
	{fault: "a lease that ends with its connection", id: "disconnect/holds", defect: &simDefect{session: time.Millisecond}},
	{fault: "a lease that ends with a session of 9 s", id: "disconnect/holds", defect: &simDefect{session: 9 * time.Second}},
	{fault: "a minority that everybody waits for", id: "minority/verbs", defect: &simDefect{waitsForMinority: true}},
	{fault: "a minority that brings back what was released", id: "minority/after", defect: &simDefect{healRevivesLeases: true}},
	{fault: "leases that a crash forgets", id: "crash/holds", defect: &simDefect{crashLosesLeases: true}},
	{fault: "releases that a crash forgets", id: "crash/released", defect: &simDefect{crashRevivesLeases: true}},
	{fault: "a counter that a crash sets back", id: "crash/tokens", defect: &simDefect{crashResetsTokens: true, tokensFromOne: true}},
	{fault: "a counter that begins anew", id: "forget/tokens", defect: &simDefect{tokensFromOne: true}},
	{fault: "a Renew that re-creates what was lost", id: "forget/loss", defect: &simDefect{renewRecreates: true}},
	{fault: "tokens that are the clock", id: "clock/tokens", defect: &simDefect{clockTokens: true}},
	{fault: "a term that any step of the clock ends", id: "clock/back", defect: &simDefect{expiresOnClockStep: true}},
}
