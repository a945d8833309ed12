package client

import (
	"runtime"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// pipeliner sends the requests of many goroutines to one server, over a few connections. A request
// is sent at once if a connection is free. Requests share a pipeline if they are made together, or
// while all connections are busy.
//
// A sender is a goroutine that sends one pipeline after another, and ends when no pipeline is
// waiting. It uses one connection at a time.
type pipeliner struct {
	client *Client
	redis  *goredis.Client

	// These closures are created once, to avoid allocating them for each request.
	runSender func()
	flushIdle func()

	mu             sync.Mutex
	senders        int
	readySenders   int         // senders that are about to take a waiting pipeline
	overdueSenders int         // senders that are so slow that new requests don't wait for them
	lastSize       int         // the number of requests in the last pipeline
	requests       int         // the number of requests in all pipelines that wait or are in flight
	waiting        []*pipeline // the pipelines that are not sent yet, oldest first

	// singleSenderUntil is set when a sender gets no connection. Until that time, only one sender
	// runs.
	singleSenderUntil time.Time

	spareTimer *time.Timer // runs startSpare when a pipeline has waited for spareSenderDelay
}

const (
	// maxSenders is the usual limit of the pipelines in flight.
	maxSenders = 4

	// A spare sender starts when a pipeline has waited for spareSenderDelay, since the connections
	// of the other senders may be dead.
	spareSenders     = 2
	spareSenderDelay = 100 * time.Millisecond

	// singleSenderTime is how long all requests share one connection after opening an additional
	// connection has failed, for example because the server has reached maxclients.
	singleSenderTime = 10 * time.Second

	// A burst of requests is split evenly among the senders. These are the lower and upper limits
	// on the resulting capacity of one pipeline.
	minCapacity = 8
	maxCapacity = 256

	// maxFlushedConns limits how many idle connections one call of flushIdleConns occupies. It is
	// more than the senders need. Without a limit, each call would grow the connection pool if the
	// server is slow.
	maxFlushedConns = 16
)

func newPipeliner(c *Client, server *goredis.Client) *pipeliner {
	p := &pipeliner{client: c, redis: server}
	p.runSender = p.sendAll
	p.flushIdle = func() { c.flushIdleConns(connPool{server, p.avoidsMainPool()}, maxFlushedConns) }
	return p
}

// avoidsMainPool reports whether even a single command uses go-redis's pool for pipelines. That is
// so if the client belongs to the program, whose own commands may occupy all connections of the
// main pool.
func (p *pipeliner) avoidsMainPool() bool { return !p.client.owned }

// do adds a request to a pipeline, and waits until it is answered or its context ends.
func (p *pipeliner) do(r request) error { return p.add(r).wait(r.ctx) }

// add puts a request into the last pipeline that waits, or into a new one.
func (p *pipeliner) add(r request) *pipeline {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) == 0 || p.isFull(p.waiting[len(p.waiting)-1]) {
		p.waiting = append(p.waiting, newPipeline(p.lastSize, p.flushIdle))
		p.findSender()
	}
	last := p.waiting[len(p.waiting)-1]
	last.add(r)
	p.requests++
	return last
}

// isFull reports whether the last waiting pipeline takes no further request. p.mu is held.
func (p *pipeliner) isFull(last *pipeline) bool {
	return last.sends > 0 || len(last.requests) >= p.capacity()
}

// capacity returns how many requests the last waiting pipeline may hold. It divides the requests
// evenly among the senders: with one large pipeline, the callers would be idle while the server
// works, and vice versa. A burst is not split into more pipelines than can be sent at once.
func (p *pipeliner) capacity() int {
	if len(p.waiting) >= maxSenders {
		return maxCapacity
	}
	return min(max(p.requests/maxSenders, minCapacity), maxCapacity)
}

// findSender starts a sender for a new pipeline, if no sender is about to take it and the limit on
// senders allows another. p.mu is held.
func (p *pipeliner) findSender() {
	switch {
	case p.countUnclaimedPipelines() <= 0:
	case p.senders < p.senderLimit():
		p.startSender()
	case p.countUnclaimedPipelines() == 1:
		p.resetSpareTimer()
	}
}

// senderLimit returns how many senders there may be now. p.mu is held.
func (p *pipeliner) senderLimit() int {
	limit := maxSenders
	if time.Now().Before(p.singleSenderUntil) {
		limit = 1
	}
	return max(limit, p.overdueSenders+1)
}

// countUnclaimedPipelines counts the waiting pipelines for which no sender is ready. p.mu is held.
func (p *pipeliner) countUnclaimedPipelines() int { return len(p.waiting) - p.readySenders }

// startSender starts one more sender. p.mu is held.
func (p *pipeliner) startSender() {
	p.senders++
	p.readySenders++
	p.client.Go(p.runSender)
}

// resetSpareTimer schedules startSpare for spareSenderDelay from now, replacing any earlier
// schedule. p.mu is held.
func (p *pipeliner) resetSpareTimer() {
	if p.spareTimer == nil {
		p.spareTimer = time.AfterFunc(spareSenderDelay, p.startSpare)
	} else {
		p.spareTimer.Reset(spareSenderDelay)
	}
}

// startSpare starts a spare sender if a pipeline still has no sender, unless all spare senders are
// already running.
func (p *pipeliner) startSpare() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.countUnclaimedPipelines() > 0 && p.senders < maxSenders+spareSenders {
		p.overdueSenders = p.senders
		p.startSender()
	}
}

// sendAll is the loop of a sender.
func (p *pipeliner) sendAll() {
	for {
		// Yield, so that goroutines that are about to make a request can share the next pipeline.
		runtime.Gosched()
		next := p.takeNext()
		if next == nil {
			return
		}
		cmds := next.send(p.client.executeShared, p.avoidsMainPool())
		if next.sends == 1 && gotNoConnection(cmds) && openConns(p.redis) > 0 {
			setErrors(cmds, nil)
			p.putBack(next)
			continue
		}
		p.noteAnswered(next)
		next.end()
	}
}

// takeNext returns a ready sender's next pipeline. If it returns nil, the sender has to end.
func (p *pipeliner) takeNext() (next *pipeline) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readySenders--
	if len(p.waiting) == 0 || p.senders > p.senderLimit() {
		p.senders--
		p.overdueSenders = min(p.overdueSenders, p.senders)
	} else {
		next = p.waiting[0]
		p.lastSize = len(next.requests)
		p.waiting = slices.Delete(p.waiting, 0, 1)
	}
	if p.countUnclaimedPipelines() > 0 {
		p.resetSpareTimer()
	}
	return next
}

// putBack requeues a pipeline that could not get a new connection, and limits the pipeliner to one
// sender for a while. Extra connections are only an optimization, so a failure to open one must not
// fail a request that an existing connection can serve.
func (p *pipeliner) putBack(unsent *pipeline) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = slices.Insert(p.waiting, 0, unsent)
	p.singleSenderUntil = time.Now().Add(singleSenderTime)
	p.overdueSenders = 0
	p.readySenders++
}

// noteAnswered marks a pipeline's sender as ready for the next pipeline. Call it before waking the
// callers, or their next requests would start another sender.
func (p *pipeliner) noteAnswered(answered *pipeline) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests -= len(answered.requests)
	p.readySenders++
}
