package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// run lets clients work under faults in a new world.
func run(tb testing.TB, c config) result {
	tb.Helper()
	w := newWorld(tb, c)
	w.startClients()
	return w.run()
}

// run injects faults while the clients, which must have been started, take locks. It then checks
// their histories. A failure of the harness fails the test, but violations of the guarantees are
// only returned in the result.
func (w *world) run() result {
	tb := w.tb
	tb.Helper()
	begun := time.Now()
	n := newNemesis(w)
	w.runNemesis(n)
	if tb.Failed() {
		// Stop here, since a failure may have left the servers in any state.
		tb.FailNow()
	}
	for _, f := range n.missingFaults() {
		tb.Errorf("the run has ended without the fault %q", f.name)
	}
	return w.finish(begun, n.injections())
}

// finish checks that work goes on after the faults, stops the clients, and judges their histories.
func (w *world) finish(begun time.Time, injections []*injection) result {
	tb := w.tb
	tb.Helper()
	r := result{config: w.config, took: time.Since(begun)}
	time.Sleep(network.MaxHoldBack) // wait until each delayed message has arrived or is lost
	r.faultsEndedAt = w.clock.Now()
	r.problems = append(r.problems, w.checkProgress(r.faultsEndedAt)...)
	r.problems = append(r.problems, w.stopClients()...)
	r.problems = append(r.problems, w.checkLeftoverKeys(r.faultsEndedAt)...)
	r.accesses = w.resource.count()
	var all []history.Hold
	for _, s := range w.clients {
		holds, err := s.readHolds()
		if err != nil {
			tb.Errorf("the history can't be read: %v", err)
		}
		all = append(all, holds...)
	}
	r.judge(w, injections, all)
	if err := r.write(); err != nil {
		tb.Error(err)
	}
	return r
}

// runNemesis injects faults until the run has had enough acquisitions and faults, or reaches its
// time limit.
func (w *world) runNemesis(n *nemesis) {
	ctx, cancel := context.WithTimeout(context.Background(), w.Limit)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.run(ctx)
	}()
	begun := time.Now()
	finished := func() bool {
		return time.Since(begun) >= w.Least && w.resource.count().Holds >= w.Acquisitions && len(n.missingFaults()) == 0
	}
	for ctx.Err() == nil && !w.tb.Failed() && !finished() {
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
	cancel()
	<-done
}

// stopClients shuts all clients down cleanly.
func (w *world) stopClients() (problems []string) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, s := range w.clients {
		all.Go(func() {
			err := s.stop(2 * time.Minute)
			s.mu.Lock()
			defer s.mu.Unlock()
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				problems = append(problems, err.Error())
			case s.lastReport == nil:
				problems = append(problems, fmt.Sprintf("client %d said no farewell", s.number))
			case !w.usesDistmutex():
			case s.lastReport.Leaked > 0:
				problems = append(problems, fmt.Sprintf("client %d left %d goroutines", s.number, s.lastReport.Leaked))
			case s.lastReport.Error != "":
				problems = append(problems, fmt.Sprintf("client %d could not close: %s", s.number, s.lastReport.Error))
			}
		})
	}
	all.Wait()
	return problems
}

func (c config) usesDistmutex() bool { return isOurs(c.Make) }

func (c config) name() string {
	servers := fmt.Sprintf("%sx%d", c.Flavour, c.Nodes)
	if c.Topology != independent {
		servers = fmt.Sprintf("%s-%s", c.Flavour, c.Topology)
	}
	return strings.Join([]string{servers, c.Make, c.Mode, fmt.Sprint(c.Seed)}, "-")
}

func (c config) file(ext string) string { return filepath.Join(c.Dir, c.name()+ext) }
