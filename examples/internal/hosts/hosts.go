// Package hosts runs the job of an example on several hosts. With locks in memory, one process
// simulates three hosts. With locks on servers, each process is one host.
package hosts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"log"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// Host runs the job. Each Host has its own session, as a real process does.
type Host struct {
	Locks *mutex.Session
	log   *log.Logger
	name  string
}

// Say prints a line with the host's name.
func (h *Host) Say(format string, args ...any) {
	h.log.Print(h.name, ": ", fmt.Sprintf(format, args...))
}

// Job is the function that each host runs until ctx ends.
type Job func(ctx context.Context, h *Host) error

// Main is the main function of an example.
func Main(job Job, o *mutex.Options) {
	servers := flag.String("redis", "", Servers+" (default: three hosts in this process, with locks in memory)")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	run := Play
	if *servers != "" {
		run = func(ctx context.Context, out io.Writer, job Job, o *mutex.Options) error {
			return runOnServers(ctx, out, *servers, job, o)
		}
	}
	if err := run(ctx, os.Stdout, job, o); err != nil {
		log.Fatal(err)
	}
}

// Play runs the job on three simulated hosts, which stop one after the other.
func Play(ctx context.Context, out io.Writer, job Job, o *mutex.Options) error {
	b, l := memory.New(nil), log.New(out, "", log.Ltime)
	g, ctx := errgroup.WithContext(ctx)
	for i := range 3 {
		g.Go(func() error {
			time.Sleep(time.Duration(i) * time.Millisecond) // start the hosts in order
			ctx, cancel := context.WithTimeout(ctx, time.Duration(i+1)*3*time.Second-250*time.Millisecond)
			defer cancel()
			return runHost(ctx, l, fmt.Sprint("host ", i+1), b, job, o)
		})
	}
	return g.Wait()
}

// runOnServers runs the job in this process as a single host, with locks on the servers.
func runOnServers(ctx context.Context, out io.Writer, servers string, job Job, o *mutex.Options) (err error) {
	b, closeAll, err := Open(ctx, servers, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, shutDown(ctx, closeAll)) }()
	return runHost(ctx, log.New(out, "", log.Ltime), fmt.Sprint("host ", os.Getpid()), b, job, o)
}

func runHost(ctx context.Context, l *log.Logger, name string, b backend.Backend, job Job, o *mutex.Options) error {
	s, err := mutex.NewSession(b, o)
	if err != nil {
		return err
	}
	h := &Host{s, l, name}
	err = job(ctx, h)
	if ctx.Err() != nil {
		err = nil // a host that was told to stop has not failed
	}
	h.Say("stops")
	return errors.Join(err, shutDown(ctx, s.Close))
}

// shutDown calls closeIt with a fresh time-out, since ctx has already ended when the host is
// stopped.
func shutDown(ctx context.Context, closeIt func(context.Context) error) error {
	left, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return closeIt(left)
}

// Every yields the time whenever the clock reaches a multiple of d, until ctx ends.
func Every(ctx context.Context, d time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		for {
			next := time.Now().Truncate(d).Add(d)
			if !sleep.For(ctx, time.Until(next)) || !yield(next) {
				return
			}
		}
	}
}
