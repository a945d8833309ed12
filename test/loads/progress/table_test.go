package progress

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

// memoryTable is a cas.Store and a cas.Watcher in memory.
type memoryTable struct {
	clockResolution time.Duration

	mu     sync.Mutex
	rows   map[string]tableRow
	writes int
}

type tableRow struct {
	cas.Entry
	nextWaiter string
	replaced   chan struct{}
}

func newMemoryTable() *memoryTable {
	return &memoryTable{clockResolution: time.Microsecond, rows: make(map[string]tableRow)}
}

func (t *memoryTable) row(key string) tableRow {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rows[key]
}

func (t *memoryTable) Get(_ context.Context, key string) (cas.Entry, error) {
	e := t.row(key).Entry
	e.Earliest = time.Now().Truncate(t.clockResolution)
	e.Latest = e.Earliest.Add(t.clockResolution)
	return e, nil
}

func (t *memoryTable) Swap(_ context.Context, key, version string, data []byte) (string, error) {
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
	t.rows[key] = tableRow{cas.Entry{Data: data, Version: next}, cas.Turn(data), make(chan struct{})}
	return next, nil
}

func (t *memoryTable) Watch(ctx context.Context, key, version, waiter string) error {
	for {
		r := t.row(key)
		if r.Version != version && r.nextWaiter == waiter {
			return nil
		}
		select {
		case <-r.replaced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
