package plainlock

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

const (
	// LookInterval is how often a single try that waits looks at its key, so that it sees another
	// host's run. It is also how long any other try waits for its look to begin.
	LookInterval = 50 * time.Millisecond

	maxLooks = 4 // how many connections of a client its looks use at a time

	// replyGrace is how long a try waits for its look's reply after its context has ended. go-redis also
	// awaits a reply beyond the context, and redsync's contexts can be shorter than a round trip.
	replyGrace = 250 * time.Millisecond
)

var errLookTooSlow = errors.New("the try did not wait for the reply to its look")

// looksTaken looks at the keys in a pause. A caller that only waited could outlast their holder, and
// then repeat its job.
func (r Grant) looksTaken(ctx context.Context, c *goredis.Client, l *looker, pause error) (taken bool) {
	// The transaction takes no connection. It is a copy of c, to which a hook can be added. So the
	// program's hooks see each GET with the try's context, and may change its key, before it joins a look.
	_ = c.Watch(ctx, func(hooked *goredis.Tx) error {
		hooked.AddHook(&lastHook{process: func(ctx context.Context, get goredis.Cmder) error {
			return l.join(ctx, c, get, errors.Is(pause, ErrPausedAfterIdling))
		}})
		for _, key := range r.Keys {
			holder, err := hooked.Get(ctx, key).Result()
			isOwn := r.Token != "" && strings.HasPrefix(holder, r.Token)
			if taken = holder != "" && !isOwn; taken || errors.Is(err, errLookTooSlow) {
				break
			}
		}
		return nil
	})
	return taken
}

// looker sends the looks of one client. Paused calls pile up, and must not use up the program's pool.
// So the tries that find maxLooks under way all share the next one.
type looker struct {
	turns chan struct{} // has an element for each look that is under way

	mu   sync.Mutex
	next *look // the look that waits for its turn, or nil
}

// look is one pipeline of GETs.
type look struct {
	gets        []goredis.Cmder
	begun, done chan struct{}
}

// join adds get to the next look, and waits for its reply. Unless the try will wait anyway, it
// gives up if that look does not begin soon.
func (l *looker) join(ctx context.Context, c *goredis.Client, get goredis.Cmder, willWait bool) error {
	sent := goredis.NewStringCmd(ctx, get.Args()...) // a copy, since the look may outlast the try
	l.mu.Lock()
	if l.next == nil {
		l.next = &look{begun: make(chan struct{}), done: make(chan struct{})}
		go l.send(c, l.next)
	}
	joined := l.next
	joined.gets = append(joined.gets, sent)
	l.mu.Unlock()

	var tooLate <-chan time.Time
	if !willWait {
		tooLate = time.After(LookInterval)
	}
	select {
	case <-joined.begun:
	case <-tooLate:
		return errLookTooSlow
	case <-ctx.Done():
		return errLookTooSlow
	}
	select {
	case <-joined.done:
	case <-ctx.Done():
		if c.Options().ContextTimeoutEnabled {
			return errLookTooSlow
		}
		select {
		case <-joined.done:
		case <-time.After(replyGrace):
			return errLookTooSlow
		}
	}
	if reply, ok := get.(*goredis.StringCmd); ok {
		reply.SetVal(sent.Val())
	}
	return sent.Err()
}

// send waits for a turn, and sends the look past the program's hooks, which have seen its GETs.
func (l *looker) send(c *goredis.Client, next *look) {
	l.turns <- struct{}{}
	defer func() { <-l.turns; close(next.done) }()
	l.mu.Lock()
	l.next = nil
	l.mu.Unlock()
	close(next.begun)

	ctx := context.Background() // no single try may end the look of the others
	_ = redisclient.Watch(ctx, c, func(conn *goredis.Tx) error {
		var hook lastHook
		conn.AddHook(&hook)
		return hook.sendPipeline(ctx, next.gets)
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
