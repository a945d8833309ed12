package selftest_test

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/faultlink"
)

// client is a client of a store that is not as it should be.
type client struct {
	*backendtest.Double // in front of the conn
	*conn
	close func()
}

// badClient is the defect of a client.
func badClient(spoil func(*client)) *defect {
	return &defect{client: func(c *conn) backend.Backend {
		bad := &client{Double: backendtest.New(c), conn: c}
		spoil(bad)
		return bad
	}}
}

var lostFaults = []planted{
	{fault: "its own value taken for another's", id: "lost/acquire", defect: &defect{ownIsAnothers: true}},
	{fault: "a silent Renew taken for a loss", id: "lost/renew", defect: badClient(func(c *client) {
		lostBefore := make(map[string]bool)
		c.OnRenew(func(ctx context.Context, l backend.Lease) error {
			err := c.Link.Renew(ctx, l)
			if lostBefore[l.Owner] = lostBefore[l.Owner] || errors.Is(err, faultlink.ErrReply); lostBefore[l.Owner] {
				return lost("renew", l)
			}
			return err
		})
	})},
	{fault: "a repeated Release taken for a loss", id: "lost/release", defect: &defect{freeIsLost: true}},
	{fault: "no answer counted as a grant", id: "lost/refusal", defect: badClient(func(c *client) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, faultlink.ErrReply) {
				l.Token = backend.Token(time.Now().UnixMicro())
				return l, nil
			}
			return got, err
		})
	})},
	{fault: "no answer counted as contention", id: "lost/acquire", defect: badClient(func(c *client) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, faultlink.ErrReply) {
				err = &backend.Error{Op: "acquire", Key: l.Key, Err: backend.ErrHeld}
			}
			return got, err
		})
	})},
	{fault: "a Release only where a grant was told", id: "lost/undone", defect: badClient(func(c *client) {
		c.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if l.Token == 0 {
				return nil
			}
			return c.Link.Release(ctx, l)
		})
	})},
	{fault: "a new token for a client's own retry", id: "history/lossy", defect: badClient(func(c *client) {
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

// overtaking is a client whose releases are there first, and a store that forgets them.
func overtaking() *defect {
	d := badClient(func(c *client) {
		c.OnRelease(func(ctx context.Context, l backend.Lease) error {
			return c.store.Release(context.WithoutCancel(ctx), l)
		})
	})
	d.noTombstones = true
	return d
}

var lateFaults = []planted{
	{fault: "no tombstones", id: "late/overtaken", defect: &defect{noTombstones: true}},
	{fault: "a tombstone only where nothing was granted", id: "late/overtaken", defect: &defect{fewTombstones: true}},
	{fault: "a tombstone that the first Acquire of a key does not look at", id: "late/overtaken", defect: &defect{lateTombstones: true}},
	{fault: "a call that waits for its answer", id: "late/prompt", defect: badClient(func(c *client) {
		c.OnRenew(func(ctx context.Context, l backend.Lease) error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return c.Link.Renew(context.WithoutCancel(ctx), l)
		})
	})},
	{fault: "a Release that overtakes its Acquire", id: "late/undone", defect: overtaking()},
	{fault: "the owner compared by the client, then a Renew by name", id: "late/renew", defect: &defect{byName: true}},
	{fault: "a Release by GET and then DEL", id: "late/release", defect: badClient(func(c *client) {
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
	{fault: "a term counted from the reply", id: "late/grant", defect: badClient(func(c *client) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			got.Start = time.Now()
			return got, err
		})
	})},
}

// delete frees a key, whoever has it.
func (s *store) delete(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.rows[key]
	e.owner = ""
	s.rows[key] = e
}

var outageFaults = []planted{
	{fault: "a row that stays locked", id: "crash/client", defect: badClient(func(c *client) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if ctx.Err() != nil {
				c.store.lock(l.Key, time.Hour) // until the connection is given up: no COMMIT comes
			}
			return got, err
		})
	})},
	{fault: "silence taken for contention", id: "pause/prompt", defect: badClient(func(c *client) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, l)
			if errors.Is(err, context.DeadlineExceeded) {
				err = errors.Join(err, backend.ErrHeld)
			}
			return got, err
		})
	})},
	{fault: "an end that nobody notices who slept", id: "pause/term", defect: &defect{sleepsForever: true}},
	{fault: "a minority that everybody waits for", id: "minority/verbs", defect: &defect{minority: true}},
	{fault: "a minority that brings back what was released", id: "minority/after", defect: &defect{healBringsBack: true}},
	{fault: "leases that a crash forgets", id: "crash/holds", defect: &defect{crashForgets: true}},
	{fault: "releases that a crash forgets", id: "crash/released", defect: &defect{crashBringsBack: true}},
	{fault: "a counter that a crash sets back", id: "crash/tokens", defect: &defect{crashResets: true, countsFromOne: true}},
	{fault: "a counter that begins anew", id: "forget/tokens", defect: &defect{countsFromOne: true}},
	{fault: "a Renew that re-creates what was lost", id: "forget/loss", defect: &defect{recreates: true}},
	{fault: "tokens that are the clock", id: "clock/tokens", defect: &defect{clockTokens: true}},
	{fault: "a term that any step of the clock ends", id: "clock/back", defect: &defect{endsFromBegin: true}},
}
