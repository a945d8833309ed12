package guard

import (
	"context"
	"errors"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// ErrNotNew is the error of CheckNew and DeclareNew for a server that is in use.
var ErrNotNew = errors.New("the server is not new")

// WasUsed reports whether a server of the quorum is known to have been in use, so that the quorum
// is not new.
func (g *Guard) WasUsed() bool { return g.quorumUsed.Load() }

// noteUse makes WasUsed return true if a check shows that the server was in use.
func (g *Guard) noteUse(s snapshot, known lastSeen) {
	if s.provesPriorUse(known) {
		g.quorumUsed.Store(true)
	}
}

// provesPriorUse reports whether the snapshot proves that the server was in use, and is not a new
// server in its first quarantine.
func (s snapshot) provesPriorUse(known lastSeen) bool {
	switch {
	case known.generation != "" && known.generation != s.marker.generation:
		return true // the server has lost the data that this client saw
	case s.markerText == "":
		return s.hasKeys || s.promoted
	}
	return !s.hasSameData() || s.age(s.marker) >= Quarantine(s.marker.maxTTL)
}

// CheckNew returns an error if the server's state shows that it is not a new server.
func (g *Guard) CheckNew(ctx context.Context) error {
	_, err := g.onConn(ctx, func(conn *goredis.Tx) error {
		s, err := g.snapshot(ctx, conn)
		if err != nil || s.unguardableReason != "" {
			return err
		}
		keys, err := conn.DBSize(ctx).Result()
		switch {
		case err != nil:
			return err
		case s.markerText != "":
			return fmt.Errorf("%w: it was declared new or used before", ErrNotNew)
		case keys > 0:
			return fmt.Errorf("%w: it has %d keys", ErrNotNew, keys)
		}
		return nil
	})
	return err
}

// DeclareNew stores a marker saying that the server has never lost locks, so that it skips the
// first quarantine.
func (g *Guard) DeclareNew(ctx context.Context) error {
	_, err := g.onConn(ctx, func(conn *goredis.Tx) error {
		s, err := g.snapshot(ctx, conn)
		if err != nil || s.unguardableReason != "" {
			return err
		}
		// Call DBSIZE directly, to check that the user may use it. The script below calls it too,
		// but inside a script a missing right yields no error code.
		if err := conn.DBSize(ctx).Err(); err != nil {
			return err
		}
		m := s.newGeneration(time.Time{}, time.Time{})
		m.maxTTL = g.MaxTTL
		written, err := wasWritten(conn.Eval(ctx, markerLua, []string{MarkerKey}, "", m.String(), "1"))
		if err == nil {
			// From now on, a quarantine means that a server has lost data, not that it is new.
			g.quorumUsed.Store(true)
		}
		if err == nil && !written {
			err = fmt.Errorf("%w: another client has just declared or used it", ErrNotNew)
		}
		return err
	})
	return err
}
