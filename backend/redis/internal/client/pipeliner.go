package client

import (
	"context"
	"runtime"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/inflight"
	"github.com/distmutex/distmutex/internal/lazy"
)

// pipeliner sends the requests of many goroutines to one server in shared pipelines: while one pipeline is in
// progress, new requests are collected for the next.
//
// A pipeline has a goroutine of its own, so that callers can return when their contexts end, which go-redis does
// not allow. Uncontended calls use the dedicated connection, where most need no further goroutine.
type pipeliner struct {
	redis     *goredis.Client
	execute   executor
	foreign   bool           // the program may block the main pool, so all requests use the pool for pipelines
	dedicated *dedicatedConn // nil: there is none
	calls     *inflight.Counter
	flusher   flusher

	mu       sync.Mutex
	inFlight int         // pipelines, and calls on the dedicated connection
	overdue  int         // how many of those are so slow that new requests no longer wait for them
	lastSize int         // the number of requests in the last pipeline
	requests int         // the number of requests in all pipelines that wait or are in flight
	waiting  []*pipeline // the pipelines that are not sent yet, oldest first
	late     *time.Timer // runs sendAnother when the first waiting pipeline has waited for maxWait
}

const (
	maxInFlight  = 3   // the usual limit of pipelines in flight
	worthAnother = 8   // below that limit, another pipeline is sent when this many requests wait
	maxRequests  = 256 // the most requests in one pipeline

	// Another pipeline is sent when those in flight take longer than maxWait, up to maxOverdue of them: the
	// connection of a slow pipeline may be dead.
	maxWait    = 100 * time.Millisecond
	maxOverdue = maxInFlight + 2
)

// do implements Client.Do for one server. It uses the dedicated connection if takeDedicated allows that, and
// otherwise a shared pipeline.
//
// A caller that reads the reply itself can return early only by closing the connection. So it does that only with a
// lazy context, which ends early only when the program gives up or a time limit has passed.
func (p *pipeliner) do(ctx context.Context, cmds []goredis.Cmder) error {
	client := p.takeDedicated()
	switch {
	case client == nil:
		return p.share(request{ctx: ctx, cmds: cmds})
	case lazy.Is(ctx) || ctx.Done() == nil || ctx.Err() != nil:
		p.sendDedicated(ctx, client, cmds)
		return nil
	}
	// Keep the deadline. The connection may be dead, and the owner's next attempt waits for this request.
	return leaveToFinish(ctx, p.calls, graceUnlessTimedOut, func(longer context.Context) {
		p.sendDedicated(longer, client, cmds)
	})
}

// sendDedicated sends commands through the client that takeDedicated has returned, and gives it back.
func (p *pipeliner) sendDedicated(ctx context.Context, client *dedicatedClient, cmds []goredis.Cmder) {
	defer p.releaseDedicated()
	began := time.Now()
	intact := p.dedicated.do(ctx, client, cmds)
	if !intact && time.Since(began) >= suspectAfter {
		p.flushIdle()
	}
}

// share sends a request in a pipeline.
func (p *pipeliner) share(r request) error {
	next := p.add(r)
	next.wait(r.ctx)
	if err := r.ctx.Err(); err != nil {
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

// ended counts one pipeline, or one call on the dedicated connection, as no longer in flight. p.mu must be held.
func (p *pipeliner) ended() {
	p.inFlight--
	p.overdue = min(p.overdue, p.inFlight)
}

// add puts a request into the last pipeline that waits, and starts sending if it is time.
func (p *pipeliner) add(r request) *pipeline {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.waiting); n == 0 || len(p.waiting[n-1].requests) >= p.capacity() {
		p.waiting = append(p.waiting, p.newPipeline(p.lastSize+1))
	}
	last := p.waiting[len(p.waiting)-1]
	last.requests = append(last.requests, r)
	p.requests++
	nothingToWaitFor := p.inFlight <= p.overdue
	worthSending := p.inFlight < maxInFlight && len(last.requests) >= worthAnother
	switch {
	case nothingToWaitFor || worthSending:
		p.startSending()
	case len(last.requests) == 1 && len(p.waiting) == 1:
		p.resetLate()
	}
	return last
}

func (p *pipeliner) newPipeline(size int) *pipeline {
	next := &pipeline{requests: make([]request, 0, size), done: make(chan struct{}), doneOrSlow: make(chan struct{}), left: make(chan struct{})}
	next.slow = time.AfterFunc(watchAfter, func() {
		close(next.doneOrSlow)
		select {
		case <-next.done:
		case <-time.After(suspectAfter):
			p.flushIdle()
		}
	})
	return next
}

// capacity returns how many requests the last waiting pipeline may take: its share of all requests.
// If one pipeline took them all, the server and the callers would take turns being idle. A burst is
// not split into more pipelines than can be sent at once.
func (p *pipeliner) capacity() int {
	if len(p.waiting) >= maxInFlight {
		return maxRequests
	}
	return min(max(p.requests/maxInFlight, worthAnother), maxRequests)
}

// resetLate gives the pipelines in flight maxWait from now. p.mu is held.
func (p *pipeliner) resetLate() {
	if p.late == nil {
		p.late = time.AfterFunc(maxWait, p.sendAnother)
	} else {
		p.late.Reset(maxWait)
	}
}

// startSending starts a goroutine that sends the waiting pipelines. p.mu must be held.
func (p *pipeliner) startSending() {
	p.inFlight++
	spawn(p.calls, p.send)
}

// sendAnother starts sending the waiting pipelines without waiting any longer for those in flight, unless
// maxOverdue are in flight.
func (p *pipeliner) sendAnother() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) > 0 && p.inFlight < maxOverdue {
		p.overdue = p.inFlight
		p.startSending()
	}
}

// send sends one pipeline after another, until none waits.
func (p *pipeliner) send() {
	for next := p.next(0); next != nil; next = p.next(len(next.requests)) {
		next.send(p.execute, p.foreign)
		next.end()
		// Yield, so that the callers that got a reply can add their next requests to the next pipeline.
		runtime.Gosched()
	}
}

// next returns the next pipeline to send, or nil if none waits. answered is the number of requests in the pipeline
// that has just ended.
func (p *pipeliner) next(answered int) *pipeline {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests -= answered
	if len(p.waiting) == 0 {
		p.waiting = nil
		p.ended()
		return nil
	}
	next := p.waiting[0]
	p.lastSize = len(next.requests)
	p.waiting[0] = nil // don't let the slice keep this pipeline in memory
	p.waiting = p.waiting[1:]
	if len(p.waiting) > 0 {
		p.resetLate()
	}
	return next
}

// maxFlushed limits the connections that one flush uses, and is more than pipelines need. Without a limit, each
// flush would make the pool of a slow server grow.
const maxFlushed = 16

func (p *pipeliner) flushIdle() { p.flusher.flush(p.calls, p.redis, p.foreign, maxFlushed) }
