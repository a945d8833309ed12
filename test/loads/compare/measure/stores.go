package main

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// clientFactory returns a new client of one store. The client's requests go over the given network.
type clientFactory func(*network) backend.Backend

var stores = map[string]func() clientFactory{"memory": newMemory, "quorum": newQuorum, "cas": newCAS}

// newMemory returns an in-memory store that models a single server which notifies its waiters.
func newMemory() clientFactory {
	server := memory.New(nil)
	return func(n *network) backend.Backend {
		pooled := n.newLink()
		around := func(ctx context.Context, c backend.Call) (reply backend.Reply, err error) {
			send := pooled
			if c.Wait {
				send = n.send // bypass the pool, since a subscription needs no pooled connection
			}
			r := request{key: c.Keys()[0], writes: !c.Wait && c.Op != backend.OpInspect}
			cut := send(ctx, r, func() { reply, err = c.Next(ctx) })
			// If ctx ended during send, drop the reply. The exception is a backend call that has
			// itself returned ctx's error, as a cancelled Wait does: its reply is kept.
			if cut != nil && !errors.Is(err, cut) {
				return backend.Reply{}, cut
			}
			return reply, err
		}
		return backend.NewLayer(backend.Hooks{Around: around})(server)
	}
}

func newQuorum() clientFactory {
	a, b, c := newMemory(), newMemory(), newMemory()
	return func(n *network) backend.Backend {
		return must(quorum.New([]backend.Backend{a(n), b(n), c(n)}, nil))
	}
}

// newCAS returns an in-memory compare-and-swap store, which models SQL, Kubernetes and S3.
func newCAS() clientFactory {
	t := &table{rows: make(map[string]cas.Entry)}
	return func(n *network) backend.Backend {
		return must(cas.New(tableClient{t, n.newLink()}, nil))
	}
}

type table struct {
	mu     sync.Mutex
	rows   map[string]cas.Entry
	writes int
}

func (t *table) get(key string) cas.Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.rows[key]
	e.Earliest = time.Now()
	e.Latest = e.Earliest.Add(ms)
	return e
}

func (t *table) swap(key, version string, data []byte) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows[key].Version != version {
		return "", cas.ErrConflict
	}
	t.writes++
	next := strconv.Itoa(t.writes)
	t.rows[key] = cas.Entry{Data: data, Version: next}
	return next, nil
}

// tableClient is a cas.Store.
type tableClient struct {
	table *table
	send  sendFunc
}

func (c tableClient) Get(ctx context.Context, key string) (e cas.Entry, err error) {
	err = c.send(ctx, request{key: key}, func() { e = c.table.get(key) })
	return e, err
}

func (c tableClient) Swap(ctx context.Context, key, version string, data []byte) (next string, err error) {
	cut := c.send(ctx, request{key: key, writes: true}, func() { next, err = c.table.swap(key, version, data) })
	if cut != nil {
		return "", cut
	}
	return next, err
}
