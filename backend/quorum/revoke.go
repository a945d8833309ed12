package quorum

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var _ backend.Revoker = (*Backend)(nil)

// Revoke takes a key from its holder on a majority of the nodes, so that no renewal succeeds
// any more. After any other error than ErrLost fewer may have done so: the hold can go on,
// and the same call finishes the work.
//
// The holder's validity rests on a majority too, which shares a node with this one. So the
// longest of the terms that were taken lasts until it is over.
func (q *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := backend.ValidateKey(key); err != nil {
		return 0, err
	}
	taken, terms := 0, make([]time.Duration, len(q.nodes))
	err = q.survey(ctx, "revoke", key, func(ctx context.Context, n *node) (err error) {
		terms[n.index], err = backend.Revoke(ctx, n.backend, key, token)
		return err
	}, func(x vote) bool {
		if x.err == nil {
			taken++
			left = max(left, terms[x.node])
		}
		return taken >= q.majority
	})
	if err != nil {
		return 0, err
	}
	return left, nil
}
