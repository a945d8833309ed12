package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// Renew starts the term of a held lease anew, in one round trip where the server runs
// scripts, or in two where it has SET … IFEQ and somebody waits. A term that has more
// left than held.TTL may be shortened to that.
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	if err := b.validate(held); err != nil {
		return err
	}
	r, err := b.server.owners.do(ctx, held, func() (reply, error) { return b.protocol.renew(ctx, held) })
	switch {
	case err != nil:
		return b.wrap(ctx, "renew", held.Key, err)
	case r.outcome != succeeded:
		return b.wrap(ctx, "renew", held.Key, lostError(r.outcome))
	}
	return nil
}

// renew uses native commands where the server has them, and reads the token counter in the
// same round trip. If the counter is below the token, as after an eviction, or if there are
// waiters, the script renews the lease.
func (s scripted) renew(ctx context.Context, held backend.Lease) (reply, error) {
	life := (held.TTL + counterLife).Milliseconds()
	if s.commands().renew {
		counter := goredis.NewStringCmd(ctx, "getex", counterKey(held.Key), "PX", life)
		err := s.setTerm(ctx, held, s.value(held), s.value(held), counter)
		if err == nil && s.counterCovers(counter, held.Token) {
			return reply{outcome: succeeded}, nil
		}
		if err != nil && !client.IsReply(err) {
			return reply{}, err
		}
	}
	return s.runScript(ctx, renewScript, []string{held.Key, counterKey(held.Key)}, s.value(held),
		held.TTL.Milliseconds(), int64(held.Token), life)
}
