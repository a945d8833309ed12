package main

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/internal/testing/redistest/network"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// config describes one run.
type config struct {
	Flavour  redistest.Flavour
	Topology topology

	// Nodes is the number of servers: one, or a quorum of three or five. With sentinels or a
	// cluster, it is set when the servers are started.
	Nodes int

	// Deploys makes each process of four nodes leave out the third or the fourth, and the next process
	// of its client the other.
	Deploys bool

	// Batches makes a quorum send each usual Acquire and Release in a batch.
	Batches bool

	Make         string
	Mode         string
	Seed         uint64
	Acquisitions int           // the number of acquisitions after which the run ends
	Least        time.Duration // the minimum duration of the run
	Limit        time.Duration // the maximum duration of the run
	Clients      int
	Workers      int // workers per client
	Keys         int
	Long         int // the percentage of holds that are long

	// Hold, if set, is the maximum length of each hold while faults are being injected. The field
	// Long is ignored during that time.
	Hold time.Duration

	TTL  time.Duration
	Dir  string   // the folder for histories and results
	Only []string // the names of the faults to inject; if empty, all faults of the mode
}

// world is everything that takes part in a run.
type world struct {
	config
	tb             testing.TB
	clock          history.Clock
	counts         network.Counts
	resource       *resource
	clients        []*clientSlot
	canSetClocks   bool
	topologyFaults []fault // a run goes on until each of these has happened

	mu    sync.Mutex
	hosts []*host
	spare *host
}

// quarantineTime returns how long a node is quarantined.
func (c config) quarantineTime() time.Duration { return c.TTL + backend.Drift(c.TTL) + 2*time.Second }

// newWorld starts everything but the clients' processes.
func newWorld(tb testing.TB, c config) *world {
	tb.Helper()
	w := &world{config: c, tb: tb, clock: history.NewClock()}
	if err := errors.Join(os.RemoveAll(c.Dir), os.MkdirAll(c.Dir, 0o700)); err != nil {
		tb.Fatal(err)
	}
	file, err := os.Create(filepath.Join(c.Dir, "resource.log"))
	if err != nil {
		tb.Fatal(err)
	}
	if w.resource, err = newResource(history.NewLog(file, w.clock)); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(w.resource.close)
	w.startServers()
	for i := range c.Clients {
		w.clients = append(w.clients, w.newSlot(i))
	}
	return w
}

// declareNew calls DeclareNew for the servers of a quorum.
func (w *world) declareNew() error {
	if w.Nodes == 1 {
		return nil
	}
	var clients []goredis.UniversalClient
	for _, h := range w.hosts {
		clients = append(clients, goredis.NewClient(&goredis.Options{Addr: h.Addr}))
	}
	q, err := redis.NewQuorum(clients, serverOptions(w.TTL))
	if err != nil {
		return err
	}
	errs := []error{q.DeclareNew(w.tb.Context()), q.Close(w.tb.Context())}
	for _, c := range clients {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

func (w *world) newSlot(number int) *clientSlot {
	s := &clientSlot{number: number, deploys: w.Deploys, clock: w.clock, killedAt: make(map[string]int64)}
	s.config = clientConfig{
		Make: w.Make, Topology: w.Topology, Resource: w.resource.addr(), Keys: w.Keys, Workers: w.Workers, Long: w.Long, TTL: w.TTL,
		Batches: w.Batches, Hold: w.Hold, Sleeps: isSuspendable(number), Seed: w.Seed*1000 + uint64(number)*100,
	}
	for i, h := range w.hosts {
		p, err := network.New(h.Addr, w.Seed*1000+uint64(number*w.Nodes+i), &w.counts)
		if err != nil {
			w.tb.Fatal(err)
		}
		w.tb.Cleanup(p.Close)
		s.proxies = append(s.proxies, p)
	}
	for _, node := range w.seedNodes() {
		s.config.Nodes = append(s.config.Nodes, s.proxies[node].Addr)
	}
	if w.Topology != independent {
		w.advertiseProxyAddresses(s)
	}
	w.tb.Cleanup(s.kill) // runs before the client's proxies and the resource close
	return s
}

// host returns the server that currently acts as the given node.
func (w *world) host(node int) *host {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hosts[node]
}

// swapWithSpare swaps a node's server with the spare one, for all clients.
func (w *world) swapWithSpare(node int) {
	w.mu.Lock()
	w.hosts[node], w.spare = w.spare, w.hosts[node]
	addr := w.hosts[node].Addr
	w.mu.Unlock()
	for _, s := range w.clients {
		s.proxies[node].Lead(addr)
		s.proxies[node].Cut()
	}
}

// eachProxyTo calls f for each client's proxy to a node.
func (w *world) eachProxyTo(node int, f func(*network.Proxy)) {
	for _, s := range w.clients {
		f(s.proxies[node])
	}
}
