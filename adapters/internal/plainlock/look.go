package plainlock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

const (
	// LookInterval is how often a single try that waits looks at its key, so that it sees another
	// host's run. It is also how long any other try waits for the turn of its look.
	LookInterval = 50 * time.Millisecond

	maxLooks    = 4               // how many connections of a client its looks use at a time
	lookTimeout = 2 * time.Second // stands in for the contexts of a look's tries, none of which may end it

	// replyGrace is how long a try waits for its look's reply after its context has ended. go-redis also
	// awaits a reply beyond the context, and redsync's contexts can be shorter than a round trip.
	replyGrace = 250 * time.Millisecond
)

// lookInPause returns ErrSeenTaken if it sees that a key is taken, and otherwise pause. A caller that
// only waited could outlast the key's holder, and then repeat its job. wasSent says that this try has
// sent a request before the pause began, which the old server may have granted.
func (r Grant) lookInPause(ctx context.Context, c *goredis.Client, l *looker, pause error, wasSent bool) error {
	willWait := errors.Is(pause, ErrPausedAfterIdling)
	gets := make([]*goredis.StringCmd, len(r.Keys))
	// The transaction takes no connection. It is a copy of c, to which a hook can be added. So the
	// program's hooks see each GET with the try's context, and may change its key, before it joins a look.
	_ = c.Watch(ctx, func(hooked *goredis.Tx) error {
		hooked.AddHook(&lastHook{process: func(ctx context.Context, get goredis.Cmder) error {
			return l.join(ctx, c, get, willWait)
		}})
		var all sync.WaitGroup
		for i, key := range r.Keys {
			all.Go(func() { gets[i] = hooked.Get(ctx, key) })
		}
		all.Wait()
		return nil
	})
	isLastChance := wasSent && !willWait // a try that waits will look again
	mayBeOwn := false
	for _, get := range gets {
		switch {
		case r.isAnothers(get.Val()):
			return ErrSeenTaken
		case errors.Is(get.Err(), goredis.ErrClosed): // a try that waits must not hold up the program's end
			return get.Err()
		case get.Val() != "", isLastChance && !redisclient.IsNil(get.Err()):
			mayBeOwn = true
		}
	}
	if mayBeOwn {
		return unsettledError{pause}
	}
	return pause
}

// looker sends the looks of one client. Paused calls pile up, and must not use up the program's pool.
// So the tries that find a look under way all share the next one.
type looker struct {
	turns chan struct{} // has an element for each look that has its turn

	mu     sync.Mutex
	latest *look // nil before the first
}

// look is one pipeline of GETs.
type look struct {
	hasTurn, done chan struct{}

	// The looker's mutex guards these.
	gets   []goredis.Cmder
	isSent bool
}

// join adds get to the next look, and waits for its reply. Unless the try will wait anyway, it gives
// up if that look does not get its turn soon. A GET that gives up has an empty reply: an error would tell
// the program's hooks, such as a circuit breaker, that the server has failed.
func (l *looker) join(ctx context.Context, c *goredis.Client, get goredis.Cmder, willWait bool) error {
	// The look may outlast the try, after which a hook may restore the arguments.
	sent := goredis.NewStringCmd(ctx, slices.Clone(get.Args())...)
	l.mu.Lock()
	if previous := l.latest; previous == nil || previous.isSent {
		l.latest = &look{hasTurn: make(chan struct{}), done: make(chan struct{})}
		go l.send(c, l.latest, previous)
	}
	joined := l.latest
	joined.gets = append(joined.gets, sent)
	l.mu.Unlock()

	var tooLate <-chan time.Time
	if !willWait {
		tooLate = time.After(LookInterval)
	}
	select {
	case <-joined.hasTurn:
	case <-tooLate:
		return nil
	case <-ctx.Done():
		return nil
	}
	select {
	case <-joined.done:
	case <-ctx.Done():
		if c.Options().ContextTimeoutEnabled {
			return nil
		}
		select {
		case <-joined.done:
		case <-time.After(replyGrace):
			return nil
		}
	}
	if reply, ok := get.(*goredis.StringCmd); ok {
		reply.SetVal(sent.Val())
	}
	return sent.Err()
}

// send waits for a turn, and sends next past the program's hooks, which have seen its GETs.
func (l *looker) send(c *goredis.Client, next, previous *look) {
	l.turns <- struct{}{}
	close(next.hasTurn)
	defer func() { <-l.turns; close(next.done) }()
	if previous != nil { // keep a distance, or the first four tries of a crowd would take all turns
		select {
		case <-previous.done:
		case <-time.After(LookInterval):
		}
	}
	l.mu.Lock()
	gets := next.gets
	next.gets, next.isSent = nil, true
	l.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), lookTimeout)
	defer cancel()
	_ = redisclient.Watch(ctx, c, func(conn *goredis.Tx) error {
		var hook lastHook
		conn.AddHook(&hook)
		return hook.sendPipeline(ctx, gets)
	})
}

// lastHook comes after all hooks of the program.
type lastHook struct {
	process      goredis.ProcessHook         // if it is set, it gets each command in place of the server
	sendPipeline goredis.ProcessPipelineHook // AddHook sets it
}

func (*lastHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h *lastHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	if h.process != nil {
		return h.process
	}
	return next
}

func (h *lastHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	if h.sendPipeline == nil { // go-redis calls this first for pipelines, and then for transactions
		h.sendPipeline = next
	}
	return next
}
