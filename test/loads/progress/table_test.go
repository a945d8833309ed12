package progress

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

// table is a cas.Store and a cas.Watcher in memory.
type table struct {
	tick time.Duration // of its clock

	mu     sync.Mutex
	rows   map[string]row
	writes int
}

type row struct {
	cas.Entry
	turn     string
	replaced chan struct{}
}

func newTable() *table { return &table{tick: time.Microsecond, rows: make(map[string]row)} }

func (t *table) row(key string) row {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rows[key]
}

func (t *table) Get(_ context.Context, key string) (cas.Entry, error) {
	e := t.row(key).Entry
	e.Earliest = time.Now().Truncate(t.tick)
	e.Latest = e.Earliest.Add(t.tick)
	return e, nil
}

func (t *table) Swap(_ context.Context, key, version string, data []byte) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, exists := t.rows[key]
	if old.Version != version {
		return "", cas.ErrConflict
	}
	if exists {
		close(old.replaced)
	}
	t.writes++
	next := strconv.Itoa(t.writes)
	t.rows[key] = row{cas.Entry{Data: data, Version: next}, cas.Turn(data), make(chan struct{})}
	return next, nil
}

func (t *table) Watch(ctx context.Context, key, version, waiter string) error {
	for {
		r := t.row(key)
		if r.Version != version && r.turn == waiter {
			return nil
		}
		select {
		case <-r.replaced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
