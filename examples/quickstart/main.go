// Quickstart shows why a lock needs fencing. Three workers increment a counter under a lock. One of
// them stalls past the end of its lease, another takes over, and the counter refuses the stalled
// worker's late write.
//
//	go run ./examples/quickstart
//	go run ./examples/quickstart -redis localhost:6379
//	go run ./examples/quickstart -redis r1:6379,r2:6379,r3:6379,r4:6379,r5:6379
//
// A quorum does not count a server for half a minute after the server has started. The flag -new
// skips that wait, by promising that the servers have never held a lock.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/examples/internal/hosts"
)

const (
	leaseTTL   = time.Second
	stallTime  = 2 * time.Second       // well beyond leaseTTL
	writeDelay = 20 * time.Millisecond // the time between reading the counter and writing it
)

func main() {
	servers := flag.String("redis", "", hosts.Servers+" (default: a lock in memory)")
	isNew := flag.Bool("new", false, "the servers of the quorum have never held a lock")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *servers, *isNew); err != nil {
		fmt.Fprintln(os.Stderr, "quickstart:", err)
		os.Exit(1)
	}
}

// run runs the example with locks on the given servers, or in memory if servers is empty.
func run(ctx context.Context, out io.Writer, servers string, isNew bool) (err error) {
	if servers == "" {
		return runWorkers(ctx, out, memory.New(nil))
	}
	b, closeAll, err := hosts.Open(ctx, servers, isNew)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAll(ctx)) }()
	return runWorkers(ctx, out, b)
}

func runWorkers(ctx context.Context, out io.Writer, b backend.Backend) error {
	var c counter
	log := &timeline{out: out, begin: time.Now()}
	ann, err1 := newWorker("ann", true, b, &c, log)
	bob, err2 := newWorker("bob", false, b, &c, log) // no renewals, so his stall loses the lock
	cid, err3 := newWorker("cid", true, b, &c, log)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	// First the workers take turns, and nothing goes wrong.
	g, gctx := errgroup.WithContext(ctx)
	for _, w := range []*worker{ann, bob, cid} {
		g.Go(func() error { return w.work(gctx, nil) })
	}
	if err := g.Wait(); err != nil {
		return err
	}

	// Then Bob stalls while he has the lock, and the others ask for it.
	var others sync.WaitGroup
	err := bob.work(ctx, func() {
		for _, w := range []*worker{ann, cid} {
			others.Go(func() { w.err = w.work(ctx, nil) })
		}
		time.Sleep(stallTime)
		others.Wait() // on a slow machine, ann and cid may need more than stallTime
	})
	others.Wait()
	if err := errors.Join(err, ann.err, cid.err); err != nil {
		return err
	}
	return log.printVerdict(6, c.n)
}
