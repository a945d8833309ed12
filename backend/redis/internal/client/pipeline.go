package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/lazy"
)

// pipeline is one or more requests that are sent together. A separate goroutine sends it, so that
// the callers can return when their contexts end, which go-redis does not allow.
type pipeline struct {
	requests []request
	inline   [1]request // backs requests, so that one request needs no allocation
	sends    int        // how often send was called

	mu sync.Mutex

	// done is closed when the pipeline ends. doneChan creates it on demand, which saves an
	// allocation if the reply is prompt and the caller's context is lazy (see contextWatchDelay).
	done chan struct{}

	doneOrSlow sync.WaitGroup // ends with the pipeline, or after contextWatchDelay if that is earlier
	slowTimer  *time.Timer

	// users counts the callers that have not given up, and one more while requests can be added.
	users atomic.Int32

	// expired is closed once the users count has been zero for the duration finishGrace.
	expired chan struct{}
}

// contextWatchDelay is how long a caller with a lazy context waits for a reply before it also
// watches for cancellation. A lazy context allocates its Done channel only when it is watched.
const contextWatchDelay = 10 * time.Millisecond

// newPipeline returns an empty pipeline with room for size requests. It calls onSuspect if the
// replies take longer than silentConnTimeout.
func newPipeline(size int, onSuspect func()) *pipeline {
	p := &pipeline{expired: make(chan struct{})}
	p.requests = slices.Grow(p.inline[:0], size)
	p.users.Store(1)
	p.doneOrSlow.Add(1)
	p.slowTimer = time.AfterFunc(contextWatchDelay, func() {
		p.doneOrSlow.Done()
		select {
		case <-p.doneChan():
		case <-time.After(silentConnTimeout):
			onSuspect()
		}
	})
	return p
}

// add adds a request before the pipeline is sent. Its caller must then call wait.
func (p *pipeline) add(r request) {
	p.requests = append(p.requests, r)
	p.users.Add(1)
}

// wait blocks until the pipeline or ctx has ended. If both have, it returns ctx's error, since a
// caller that has cancelled may no longer expect a lock.
//
// A lazy context allocates its Done channel on first use, so wait asks for that channel only if the
// reply is late. That saves a sixth of a busy client's processor time.
func (p *pipeline) wait(ctx context.Context) error {
	if lazy.Is(ctx) {
		p.doneOrSlow.Wait()
	}
	if !isClosed(p.doneChan()) {
		select {
		case <-p.doneChan():
		case <-ctx.Done():
			p.dropUser()
		}
	}
	if err := ctx.Err(); err != nil {
		return &abandonedError{p.doneChan(), err}
	}
	return nil
}

// dropUser decrements users. Once no user is left, the pipeline has finishGrace to finish.
func (p *pipeline) dropUser() {
	if p.users.Add(-1) == 0 {
		time.AfterFunc(finishGrace, func() { close(p.expired) })
	}
}

// doneChan returns a channel that is closed when each command has its reply or its error.
func (p *pipeline) doneChan() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.done == nil {
		p.done = make(chan struct{})
	}
	return p.done
}

// closedChan is the done channel of each pipeline that has ended before anybody asked for one.
var closedChan = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// end wakes the callers.
func (p *pipeline) end() {
	p.mu.Lock()
	if p.done == nil {
		p.done = closedChan
	} else {
		close(p.done)
	}
	p.mu.Unlock()
	if p.slowTimer.Stop() {
		p.doneOrSlow.Done()
	}
}

// pipelineContext is the context that go-redis gets for a pipeline. It has the values of the first
// request, and ends finishGrace after the last caller has given up. go-redis then stops retrying
// and waiting for a connection. There is no deadline, at which go-redis would close the connection.
type pipelineContext struct{ p *pipeline }

func (c pipelineContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c pipelineContext) Done() <-chan struct{}       { return c.p.expired }
func (c pipelineContext) Value(key any) any           { return c.p.requests[0].ctx.Value(key) }

// String keeps loggers and mocks that print a context from reading its fields.
func (c pipelineContext) String() string { return "client.pipelineContext" }

func (c pipelineContext) Err() error {
	if isClosed(c.p.expired) {
		return c.p.requests[0].ctx.Err()
	}
	return nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// request is either some commands that are sent in order, or a Part of a shared command. It is not
// sent if ctx ends first.
type request struct {
	ctx  context.Context
	cmds []goredis.Cmder
	part *Part
}

// executor sends commands as the function execute does, through one particular client.
type executor func(ctx context.Context, cmds []goredis.Cmder, pipelined bool)

// send sends the requests whose callers still wait, and returns their commands with the results.
func (p *pipeline) send(execute executor, pipelined bool) (cmds []goredis.Cmder) {
	p.sends++
	if p.sends == 1 {
		p.dropUser()
	}
	var parts []*Part
	for _, r := range p.requests {
		switch {
		case r.ctx.Err() != nil:
		case r.part != nil:
			parts = append(parts, r.part)
		case cmds == nil:
			cmds = slices.Clip(r.cmds) // a lone request needs no copy
		default:
			cmds = append(cmds, r.cmds...)
		}
	}
	ctx := pipelineContext{p}
	cmds = append(cmds, mergeParts(ctx, parts)...)
	if len(cmds) > 0 {
		execute(ctx, cmds, pipelined || len(p.requests) > 1)
	}
	return cmds
}

// A WriteWitness is an argument of a command that knows whether go-redis has written it.
type WriteWitness interface{ IsUnwritten() bool }

// gotNoConnection reports whether commands have failed for lack of a connection. The error alone
// often does not show that: a server that has too many clients just hangs up.
func gotNoConnection(cmds []goredis.Cmder) bool {
	isUnwritten := func(arg any) bool {
		witness, ok := arg.(WriteWitness)
		return ok && witness.IsUnwritten()
	}
	return slices.ContainsFunc(cmds, func(cmd goredis.Cmder) bool {
		switch err := cmd.Err(); {
		case err == nil:
			return false
		case IsDial(err), errors.Is(err, goredis.ErrPoolExhausted), goredis.IsMaxClientsError(err):
			return true
		default:
			mayBeFromHandshake := isNetworkError(err) || goredis.IsAuthError(err)
			return mayBeFromHandshake && slices.ContainsFunc(cmd.Args(), isUnwritten)
		}
	})
}

func setErrors(cmds []goredis.Cmder, err error) {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
}

// execute returns when each command has its reply or its error. If pipelined is set, even a single
// command is sent as a pipeline, so that it uses go-redis's separate pool for pipelines.
func execute(ctx context.Context, client goredis.UniversalClient, cmds []goredis.Cmder, pipelined bool) {
	cmds, wait := withWait(ctx, cmds)
	if wait != nil {
		defer failUnconfirmed(cmds, wait)
	}
	if len(cmds) == 1 && !pipelined {
		_ = client.Process(ctx, cmds[0])
		// Err blocks until the reply arrives. With an AsyncAutoPipeline, Process returns earlier.
		_ = cmds[0].Err()
		return
	}
	pipe := client.Pipeline()
	_ = pipe.BatchProcess(ctx, cmds...)
	sent, err := pipe.Exec(ctx)
	if err != nil && !slices.ContainsFunc(sent, func(c goredis.Cmder) bool { return c.Err() != nil }) {
		// If the server refuses the connection, go-redis gives the commands no error.
		setErrors(sent, err)
	}
}
