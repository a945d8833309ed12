package redis

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// Batches implements [backend.Batcher]. It is false with Options.Plain, and on a Ring, which
// would send the MGET of Probe to the server of its first key.
func (b *Backend) Batches(self backend.Backend) bool {
	return self == backend.Backend(b) && b.server.hasScripts && b.server.Topology != client.Ring && b.server.Topology != client.Opaque
}

// mgetRetryDelay is the time for which Probe declines after the server has refused MGET.
const mgetRetryDelay = time.Minute

// Probe reads the locks with one MGET. It returns errors.ErrUnsupported if the user may not send
// that command, or if the keys are in several slots of a cluster. Its result is only a hint, so a
// proxy that answers from the wrong server does no harm.
func (b *Backend) Probe(ctx context.Context, keys []string) (stamps []backend.Stamp, err error) {
	if err := backend.ValidateProbe(keys); err != nil {
		return nil, err
	}
	own := make([]string, len(keys)) // the request may outlive the call
	for i, key := range keys {
		own[i] = strings.Clone(key)
	}
	err = b.call(ctx, "probe", own[0], func() (err error) {
		stamps, err = b.probe(ctx, own)
		return err
	})
	return stamps, err
}

// mayProbe reports whether the server is expected to accept one MGET for keys.
func (s *server) mayProbe(keys []string) bool {
	if refused := s.mgetRefusedAt.Load(); refused != nil && time.Since(*refused) < mgetRetryDelay {
		return false
	}
	inOtherSlot := func(key string) bool { return client.KeySlot(key) != client.KeySlot(keys[0]) }
	return s.Topology != client.Cluster || !slices.ContainsFunc(keys, inOtherSlot)
}

func (b *Backend) probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	s := b.server
	if !b.Batches(b) || !s.mayProbe(keys) {
		return nil, errors.ErrUnsupported
	}
	args := append(make([]any, 0, 1+len(keys)), "mget")
	for _, key := range keys {
		args = append(args, key)
	}
	cmd := redactedMGet{goredis.NewSliceCmd(ctx, args...)}
	if err := s.readOnPrimary(ctx, keys[0], cmd); err != nil {
		return nil, err
	}
	values, err := cmd.Result()
	switch {
	// In this case the server refuses MGET itself, not a key.
	case isCommandUnsupported(err) && strings.Contains(strings.ToLower(err.Error()), "mget"),
		// CROSSSLOT means that the client's one address leads to a cluster.
		client.IsReply(err) && strings.Contains(err.Error(), "CROSSSLOT"):
		s.mgetRefusedAt.Store(new(time.Now()))
		return nil, fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	case err != nil:
		return nil, err
	case len(values) != len(keys):
		return nil, fmt.Errorf("%w: %d values for %d locks", errUnexpectedReply, len(values), len(keys))
	}
	stamps := make([]backend.Stamp, len(keys))
	for i, value := range values {
		if holder, held := value.(string); held {
			stamps[i] = stampOf(holder)
		}
	}
	return stamps, nil
}

// stampSeed is the random seed of the stamps' hash. It keeps stamps from revealing owners.
var stampSeed = maphash.MakeSeed()

// stampOf hashes a lock's value into a stamp that identifies the holder. It ignores the prefix
// unawaitedMark and the node number that a quorum appends to an owner, so one holder has the same
// stamp on all nodes.
func stampOf(value string) backend.Stamp {
	owner := strings.TrimPrefix(value, unawaitedMark)
	if strings.HasPrefix(owner, readersPrefix) {
		// Keep only the readers' token, since the rest changes during a hold.
		owner, _, _ = strings.Cut(owner, " ")
	}
	if shared, ok := strings.CutSuffix(strings.TrimRight(owner, "0123456789"), "/"); ok {
		owner = shared
	}
	return backend.Stamp(maphash.String(stampSeed, owner) | 1)
}
