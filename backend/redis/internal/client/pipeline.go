package client

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/stack"
)

// pipeliner sends the requests of many goroutines to one server in shared pipelines: while
// one is in progress, new requests are collected for the next.
//
// A pipeline has a goroutine of its own, so that callers can return when their contexts
// end, which go-redis does not allow. Uncontended calls use the dedicated connection, which
// needs none.
type pipeliner struct {
	redis     *goredis.Client
	foreign   bool           // the program may block the main pool, so all requests use that of pipelines
	dedicated *dedicatedConn // nil: there is none
	calls     *calls

	mu       sync.Mutex
	inFlight int         // pipelines, and calls on the dedicated connection
	overdue  int         // of these, the ones that others do not wait for any more
	lastSize int         // the number of requests in the last pipeline
	waiting  []*pipeline // in the order in which they are sent
	late     *time.Timer // set when the first of them begins to wait
}

const (
	maxInFlight = 2   // pipelines;
	worthSecond = 8   // a second one is sent if so many requests wait
	maxRequests = 256 // in one pipeline

	// Another pipeline is sent when those in flight take longer than maxWait, up to
	// maxOverdue of them: the connection of one may be dead.
	maxWait    = 100 * time.Millisecond
	maxOverdue = 4
)

// pipeline is some requests that are sent together.
type pipeline struct {
	requests   []request
	done       chan struct{} // closed when each command has its reply
	doneOrSlow chan struct{} // closed then too, or after watchAfter
	slow       *time.Timer
}

func newPipeline(size int) *pipeline {
	p := &pipeline{requests: make([]request, 0, size), done: make(chan struct{}), doneOrSlow: make(chan struct{})}
	p.slow = time.AfterFunc(watchAfter, func() { close(p.doneOrSlow) })
	return p
}

// wait returns when the pipeline has ended, or ctx has. As in a cancelWatcher, ctx is only
// watched once the reply is late.
func (p *pipeline) wait(ctx context.Context) {
	<-p.doneOrSlow
	select {
	case <-p.done:
		return
	default:
	}
	select {
	case <-p.done:
	case <-ctx.Done():
	}
}

// end wakes the callers.
func (p *pipeline) end() {
	close(p.done)
	if p.slow.Stop() {
		close(p.doneOrSlow)
	}
}

// request is some commands that are sent in order, unless ctx ends first.
type request struct {
	ctx  context.Context
	cmds []goredis.Cmder
}

// do is Client.Do.
func (p *pipeliner) do(ctx context.Context, cmds []goredis.Cmder) error {
	if client := p.takeDedicated(); client != nil {
		defer p.releaseDedicated()
		p.dedicated.do(ctx, client, cmds)
		return nil
	}
	next := p.add(request{ctx, cmds})
	next.wait(ctx)
	if err := ctx.Err(); err != nil {
		return &abandoned{next.done, err}
	}
	return nil
}

// takeDedicated returns the client of the dedicated connection if no other call is in
// progress, else nil.
func (p *pipeliner) takeDedicated() *dedicatedClient {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dedicated == nil || p.inFlight > 0 || p.lastSize > 1 {
		return nil
	}
	client := p.dedicated.take()
	if client != nil {
		p.inFlight++
	}
	return client
}

// releaseDedicated sends the requests that came while the connection was in use.
func (p *pipeliner) releaseDedicated() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended()
	if len(p.waiting) > 0 {
		p.startSending()
	}
}

// ended is called with p.mu held.
func (p *pipeliner) ended() {
	p.inFlight--
	p.overdue = min(p.overdue, p.inFlight)
}

// add puts a request into the last pipeline that waits, and starts sending if it is time.
func (p *pipeliner) add(r request) *pipeline {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.waiting); n == 0 || len(p.waiting[n-1].requests) == maxRequests {
		p.waiting = append(p.waiting, newPipeline(p.lastSize))
	}
	last := p.waiting[len(p.waiting)-1]
	last.requests = append(last.requests, r)
	switch {
	case p.inFlight <= p.overdue || p.inFlight < maxInFlight && len(last.requests) >= worthSecond:
		p.startSending()
	case len(last.requests) > 1 || len(p.waiting) > 1: // the timer is set
	case p.late == nil:
		p.late = time.AfterFunc(maxWait, p.sendAnother)
	default:
		p.late.Reset(maxWait)
	}
	return last
}

// startSending is called with p.mu held.
func (p *pipeliner) startSending() {
	p.inFlight++
	p.calls.wg.Go(p.send)
}

// sendAnother does not wait any longer for the pipelines in flight.
func (p *pipeliner) sendAnother() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) > 0 && p.inFlight < maxOverdue {
		p.overdue = p.inFlight
		p.startSending()
		p.late.Reset(maxWait)
	}
}

// send sends one pipeline after another, until none waits.
func (p *pipeliner) send() {
	stack.Grow()
	for next := p.next(); next != nil; next = p.next() {
		next.send(p.redis, p.foreign)
		next.end()
		runtime.Gosched() // callers with a reply may have another request, for the same pipeline
	}
}

func (p *pipeliner) next() *pipeline {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) == 0 {
		p.waiting = nil
		p.ended()
		return nil
	}
	next := p.waiting[0]
	p.lastSize = len(next.requests)
	p.waiting[0] = nil // free its memory before that of the others
	p.waiting = p.waiting[1:]
	return next
}

func (p *pipeline) send(client *goredis.Client, pipelined bool) {
	first := p.requests[0]
	if len(p.requests) == 1 {
		if !cancelled(first.ctx, first.cmds) {
			execute(withoutDeadline{first.ctx}, client, first.cmds, pipelined)
		}
		return
	}
	cmds := make([]goredis.Cmder, 0, len(p.requests))
	for _, r := range p.requests {
		if !cancelled(r.ctx, r.cmds) {
			cmds = append(cmds, r.cmds...)
		}
	}
	// No caller's context may end the requests of the others.
	execute(context.WithoutCancel(first.ctx), client, cmds, true)
}

// cancelled reports whether ctx has ended, and gives its error to the commands then.
func cancelled(ctx context.Context, cmds []goredis.Cmder) bool {
	err := ctx.Err()
	if err != nil {
		setAll(cmds, err)
	}
	return err != nil
}

func setAll(cmds []goredis.Cmder, err error) {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
}

// execute returns when each command has its reply or its error. A single one is sent as a
// pipeline if that is wanted: go-redis has a pool of connections for those.
func execute(ctx context.Context, client goredis.UniversalClient, cmds []goredis.Cmder, pipelined bool) {
	if len(cmds) == 1 && !pipelined {
		_ = client.Process(ctx, cmds[0])
		return
	}
	pipe := client.Pipeline()
	_ = pipe.BatchProcess(ctx, cmds...)
	sent, err := pipe.Exec(ctx)
	if err != nil && !slices.ContainsFunc(sent, func(c goredis.Cmder) bool { return c.Err() != nil }) {
		setAll(sent, err) // go-redis sets none if the server refuses the connection
	}
}
