package interrupt

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

// table is an in-memory cas.Store whose clock is exact.
type table struct {
	mu     sync.Mutex
	rows   map[string]cas.Entry
	writes int
}

func newTable() *table { return &table{rows: map[string]cas.Entry{}} }

func (t *table) Get(_ context.Context, key string) (cas.Entry, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.rows[key]
	e.Earliest, e.Latest = time.Now(), time.Now().Add(time.Microsecond)
	return e, nil
}

func (t *table) Swap(_ context.Context, key, version string, data []byte) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows[key].Version != version {
		return "", cas.ErrConflict
	}
	t.writes++
	t.rows[key] = cas.Entry{Data: data, Version: strconv.Itoa(t.writes)}
	return t.rows[key].Version, nil
}

func (t *table) snapshot() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strconv.Itoa(t.writes)
}

// tableOnWire is a host's client of a table.
type tableOnWire struct {
	host   *host
	server int
	table  *table
}

func (h *host) table(server int) tableOnWire {
	return tableOnWire{h, server, storageAt(h.wire, server, newTable)}
}

func (t tableOnWire) Get(ctx context.Context, key string) (cas.Entry, error) {
	return roundTrip(ctx, t.host, t.server, "get "+key, func() (cas.Entry, error) { return t.table.Get(ctx, key) })
}

// Swap sends a compare-and-swap over the simulated network. If a duplicate of the request gets a
// conflict, Swap tells package cas that the first copy may have caused it. Any client that retries
// requests must do the same.
func (t tableOnWire) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	copies := 0
	return roundTrip(ctx, t.host, t.server, "swap "+key, func() (string, error) {
		copies++
		next, err := t.table.Swap(ctx, key, version, data)
		if err != nil {
			return "", cas.Conflict(copies > 1)
		}
		return next, nil
	})
}
