package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// These steps end calls that are on their way. Many client libraries watch only a context's
// deadline, and a connection that is reused after such a call delivers its reply to the next one.

// method is one call of a backend or a store, which has to reach the server.
type method struct {
	name string
	call func(context.Context) error
}

// outage begins a fault under which the trial's first client gets no answer.
type outage func(*trial) (end func())

// cancelLimit is how long a cancelled call may go on. It is less than the usual time-outs and pauses
// of a client, which would otherwise pass for a reaction.
const cancelLimit = 700 * time.Millisecond

// ending is a way in which a context ends after a moment.
type ending struct {
	name  string
	begin func(context.Context) (context.Context, context.CancelFunc)
}

var endings = []ending{{"its deadline", expiring}, {"a cancel", cancelling}}

func expiring(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, briefly)
}

func cancelling(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	time.AfterFunc(briefly, cancel)
	return ctx, cancel
}

// cancelled cancels a call on its way, and returns its error. If it goes on, the case ends.
func (t *faultSteps) cancelled(m method) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	answer := make(chan error, 1)
	t.background.Go(func() { answer <- m.call(ctx) })
	select {
	case err := <-answer:
		return err
	case <-time.After(briefly):
	}
	cancel()
	if !stall.Eventually(cancelLimit, func() bool { return len(answer) > 0 }) {
		t.Fatalf("%s goes on %v after it was cancelled: each wait has to watch ctx.Done(), not just the deadline", m.name, cancelLimit)
	}
	return <-answer
}

func cancelsAll(t *trial, begin outage) {
	var required []method
	for verb, call := range verbsOf(t.b) {
		l := t.batches.leases(1)[0]
		t.note(l)
		if verb == "Renew" || verb == "Release" {
			l = t.acquire(t.b, l)
		}
		required = append(required, method{verb, func(ctx context.Context) error { return call(ctx, l) }})
	}
	optional := optionalCalls(t)
	begin(t)
	for _, m := range required {
		switch err := t.faults.cancelled(m); {
		case err == nil && m.name == "Wait": // a hint
		case err == nil, backend.IsDefinite(err):
			t.faults.silences(t.b)
			t.Fatalf("%s that nobody answers: %v, want an unknown outcome", m.name, err)
		case t.needs&disconnecting != 0: // it may have failed before the cancel
		case !errors.Is(err, context.Canceled) && !backend.Unsent(err):
			t.Errorf("%s that was cancelled on its way: %v, want context.Canceled", m.name, err)
		}
	}
	for _, m := range optional {
		_ = t.faults.cancelled(m)
	}
}

// optionalCalls returns a call of each optional method except Wait. Those that the backend lacks
// return at once.
func optionalCalls(t *trial) []method {
	s := backend.Resolve(raw(t.b))
	parked := t.acquire(t.b, t.batches.leases(1)[0])
	held := t.acquire(t.b, t.batches.leases(1)[0])
	next := t.batches.rival(held)
	batch := t.batches.leases(2)
	for _, l := range append(batch, next) {
		t.note(l)
	}
	key := t.key
	return []method{
		{"Inspect", func(ctx context.Context) error { return errorOf(s.Inspect(ctx, key)) }},
		{"List", func(ctx context.Context) error { return errorOf(s.List(ctx, key)) }},
		{"Revoke", func(ctx context.Context) error { return errorOf(s.Revoke(ctx, key, 1)) }},
		{"Probe", func(ctx context.Context) error { return errorOf(s.Probe(ctx, []string{key})) }},
		{"AcquireBatch", func(ctx context.Context) error { return errorOf(s.AcquireBatch(ctx, batch)) }},
		{"Describe", func(ctx context.Context) error { return s.Describe(ctx, held, parker) }},
		{"Transfer", func(ctx context.Context) error { return errorOf(s.Transfer(ctx, held, next)) }},
		{"Park", func(ctx context.Context) error { return s.Park(ctx, parked, long, parker) }},
	}
}

func errorOf[T any](_ T, err error) error { return err }

// reuses is the number of calls by which a pool should have reused a connection.
const reuses = 4

const staleReply = "close a connection whose call has ended before its reply"

// ownReply abandons a request that the store grants, and then asks for a key that is held.
func ownReply(t *trial, begin outage) {
	for _, e := range endings {
		t.key += "'"
		held := t.acquire(t.b, t.lease(long))
		free := t.batches.leases(1)[0]
		t.note(free)
		end := begin(t)
		ctx, cancel := e.begin(t.ctx)
		err := t.faults.returns("Acquire", func() error { return errorOf(t.b.Acquire(ctx, free)) }, end)
		cancel()
		if err == nil {
			t.faults.silences(t.b)
		}
		end()
		for range reuses {
			if _, err := t.tryAcquire(t.b, t.lease(long)); err == nil && time.Now().Before(held.Until()) {
				t.provenf("after a call had ended by %s, the client granted a key that is held: %s", e.name, staleReply)
			}
		}
		t.faults.recovered()
	}
}
