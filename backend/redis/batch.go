package redis

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

var _ backend.Batcher = (*Backend)(nil)

// Batches implements [backend.Batcher]. There are no batches with Options.Plain, nor on a Ring,
// which would send all keys to the server of the first one. They end once the address turns out to
// lead to several servers.
func (b *Backend) Batches(self backend.Backend) bool {
	return self == backend.Backend(b) && b.server.hasScripts && b.server.Routing() != client.OneKey && !b.server.shards.several.Load()
}

// AcquireBatch makes one attempt for each lease, in one round trip. A cluster gets a script for
// each slot. Rare cases take another round trip: a lease with a floor or a ticket, a repeated
// attempt, and all leases of a script that the server refuses. So does the first batch for a single
// address, which is declined if that is a sharding proxy.
func (b *Backend) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if err := backend.ValidateBatch(wants); err != nil {
		return nil, err
	}
	valid := slices.IndexFunc(wants, func(want backend.Lease) bool { return b.validate(want) == nil })
	usable := valid >= 0 && b.Batches(b) && ctx.Err() == nil && b.server.Begin() == nil // otherwise the single calls report why not
	var unreachable error
	if usable {
		defer b.server.Done()
		unreachable = b.server.checkShards(ctx, wants[valid].Key)
		usable = b.server.takesMany()
	}
	if !b.Batches(b) {
		return nil, b.wrap(ctx, "acquire", wants[0].Key, errors.ErrUnsupported)
	}
	b.warnIfUnfit(ctx)
	s := scripted{b.server, b.guard}
	started, parts := make([]backend.Lease, len(wants)), make([]*part, len(wants))
	for i, want := range wants {
		started[i] = want.Started()
		if usable && b.isFresh(want) {
			parts[i] = s.acquirePart(started[i], s.value(want))
		}
	}
	sent := time.Now()
	b.server.sendParts(ctx, slices.DeleteFunc(slices.Clone(parts), func(p *part) bool { return p == nil }))

	results := make([]backend.Result, len(wants))
	var singles sync.WaitGroup
	for i, p := range parts {
		want, result := wants[i], &results[i]
		switch {
		case p == nil && unreachable != nil && b.isFresh(want): // dialling again would double the wait
			result.Lease, result.Err = b.acquireResult(ctx, want, s.value(want), reply{}, unreachable)
		case p == nil:
			singles.Go(func() { result.Lease, result.Err = b.Acquire(ctx, want) })
		case p.decided():
			r, err := s.acquireReply(p, started[i], sent)
			b.server.owners.noteAttempt(want, p.value, err)
			b.server.owners.noteAbandoned(want, err)
			result.Lease, result.Err = b.acquireResult(ctx, want, p.value, r, err)
		default:
			if p.value.written.Load() > 0 { // the client sent the batch twice
				b.server.owners.update(want, func(s *ownerState) { s.strayAcquire = true })
			}
			singles.Go(func() { result.Lease, result.Err = b.acquire(ctx, want, p.value) })
		}
	}
	singles.Wait()
	return results, nil
}

// isFresh reports whether a lease is valid, and its owner has no earlier request to wait for.
func (b *Backend) isFresh(want backend.Lease) bool {
	return b.validate(want) == nil && b.server.owners.state(want) == (ownerState{})
}

// probePause is the time for which Probe declines after the server has refused MGET.
const probePause = time.Minute

// Probe reads the locks with one MGET. It declines if the user may not send that command, and if
// the keys are in several slots of a cluster.
func (b *Backend) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	if err := backend.ValidateProbe(keys); err != nil {
		return nil, err
	}
	stamps, err := b.probe(ctx, keys)
	if err != nil {
		return nil, b.wrap(ctx, "probe", keys[0], err)
	}
	return stamps, nil
}

func (b *Backend) probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	s := b.server
	inOtherSlot := func(key string) bool { return keySlot(key) != keySlot(keys[0]) }
	if refused := s.mgetRefused.Load(); !b.Batches(b) || refused != nil && time.Since(*refused) < probePause ||
		s.Routing() == client.OneSlot && slices.ContainsFunc(keys, inOtherSlot) {
		return nil, errors.ErrUnsupported
	}
	if err := s.Begin(); err != nil {
		return nil, err
	}
	defer s.Done()
	args := append(make([]any, 0, 1+len(keys)), "mget")
	for _, key := range keys {
		args = append(args, key)
	}
	cmd := redactedMGet{goredis.NewSliceCmd(ctx, args...)}
	if err := s.Do(ctx, cmd); err != nil {
		return nil, err
	}
	values, err := cmd.Result()
	switch {
	case s.noteCrossSlot(err):
		return nil, fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	case isMissing(err) && strings.Contains(strings.ToLower(err.Error()), "mget"): // the command, and not a key
		s.mgetRefused.Store(new(time.Now()))
		return nil, fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	case err != nil:
		return nil, err
	case len(values) != len(keys):
		return nil, fmt.Errorf("%w: %d values for %d locks", errReply, len(values), len(keys))
	}
	stamps := make([]backend.Stamp, len(keys))
	for i, value := range values {
		if holder, held := value.(string); held {
			stamps[i] = stampOf(holder)
		}
	}
	return stamps, nil
}

// stampSeed keeps stamps from revealing owners.
var stampSeed = maphash.MakeSeed()

// stampOf returns the stamp of a lock's value. It ignores the mark, and the node's number that a
// quorum appends to an owner, so one holder has the same stamp on all nodes.
func stampOf(value string) backend.Stamp {
	owner := strings.TrimPrefix(value, unawaited)
	if shared, ok := strings.CutSuffix(strings.TrimRight(owner, "0123456789"), "/"); ok {
		owner = shared
	}
	return backend.Stamp(maphash.String(stampSeed, owner) | 1)
}
