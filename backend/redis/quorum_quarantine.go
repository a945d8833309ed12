package redis

import (
	"context"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

var _ quorum.Guard = (*Backend)(nil)

// Quarantined is plumbing for package quorum. It returns a *quorum.UncountedError if the server of
// a guarded node may have lost locks that are still valid. It writes nothing.
func (b *Backend) Quarantined(ctx context.Context) error {
	if b.guard == nil {
		return nil
	}
	err := b.server.Begin()
	if err == nil {
		defer b.server.Done()
		err = scripted{server: b.server, guard: b.guard}.checkQuarantine(ctx)
	}
	// Ignore a permission error. A Redis user that only inspects locks may lack the rights for the
	// quarantine check.
	if err == nil || goredis.HasErrorPrefix(err, "NOPERM") {
		return nil
	}
	return b.classifyError(client.Cause(ctx, err))
}

// checkQuarantine returns an error if the server is quarantined. If the server process is known, it
// first tries a cheap script that only checks the data-loss marker. If that does not rule out a
// quarantine, it falls back on the full check of Guard.Peek.
func (s scripted) checkQuarantine(ctx context.Context) error {
	if p := s.guard.Known(); p != nil {
		if p.Unguarded() {
			return nil
		}
		sent := time.Now()
		keys := slices.Repeat([]string{guard.MarkerKey}, 7)
		args := []any{0, 0, 0, 0, 0, "", p.Marker, "1"}
		nobody := &secretArg{owner: "nobody"} // an empty owner would mean a withdrawn request
		r, err := s.runOnProcess(ctx, p, guardedScript.forms, keys, nobody, args)
		switch {
		case err != nil:
			return err
		case r.outcome == serverChanged:
			s.guard.Changed(p)
		case s.guard.Answered(p, r.time, sent, time.Now()) == nil:
			return nil
		}
	}
	_, err := client.Await(ctx, s.Client, func(ctx context.Context) (none struct{}, err error) { return none, s.guard.Peek(ctx) })
	return err
}
