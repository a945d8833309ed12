package suite

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

var lostChecks = []check{
	{"lost/acquire", 4, "An Acquire whose reply was lost is repeated with one token, and is one hold to release.", losing, lostAcquire},
	{"lost/renew", 4, "A Renew whose reply was lost loses nothing, and is repeated.", losing, lostRenew},
	{"lost/release", 4, "A Release whose reply was lost frees the key, and is nil when repeated.", losing, lostRelease},
	{"lost/refusal", 12, "An Acquire whose refusal was lost is no grant, and is refused when repeated.", losing, lostRefusal},
	{"lost/undone", 10, "An Acquire whose reply was lost is undone by its Release.", losing, lostUndone},
	{"lost/unavailable", 12, "The error of a broken connection is marked as ErrUnavailable, and loses no lease.", losing, lostUnavailable},
	{"lost/every-request", 4, "Whichever reply of a verb is lost, the repeated verb has the effect and the answer of one.", losingAny, lostEveryRequest},
}

func lostAcquire(t *trial) {
	for range 3 {
		want := t.lease(long)
		t.faults.loseReply(t.b, want)
		first := t.acquire(t.b, want)
		t.wantSameToken(want, first)
		t.refused(t.peer)
		t.wantReleaseFrees(t.b, first)
	}
}

func lostRenew(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	for range 3 {
		t.faults.loseReply(t.b, held)
		t.renew(t.b, held)
		t.refused(t.peer)
	}
	t.holds(held)
	t.wantReleaseFrees(t.b, held)
}

func lostRelease(t *trial) {
	for range 3 {
		held := t.acquire(t.b, t.lease(long))
		t.faults.loseReply(t.b, held)
		t.release(t.b, held)
		t.wantReleaseFrees(t.b, held)
	}
}

func lostRefusal(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	for range 3 {
		other := t.lease(long)
		t.faults.loseReply(t.peer, other)
		if _, err := t.tryAcquire(t.peer, other); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("an attempt whose refusal was lost, repeated: %v, want ErrHeld", err)
		}
	}
	t.holds(held)
	t.wantReleaseFrees(t.b, held)
}

func lostUndone(t *trial) {
	for range 3 {
		want := t.lease(long)
		t.faults.loseReply(t.b, want)
		_, _ = t.b.Acquire(t.ctx, want)
		t.undo(t.b, want)
		t.free()
	}
}

// unmarked is the consequence of an error without the mark.
const unmarked = "the error of a broken connection is not ErrUnavailable, so Lock gives up at the first failed call (see backend.WrapError)"

func lostUnavailable(t *trial) {
	if t.h.Faults.Disconnect == nil {
		guessUnavailable(t)
	}
	kept := t.acquire(t.b, t.lease(long))
	given, asked, waited := t.lease(long), t.lease(long), t.lease(long)
	given.Key, asked.Key, waited.Key = t.key+"'", t.key+"''", t.key+"'''"
	leases := map[string]backend.Lease{"Acquire": asked, "Wait": waited, "Renew": kept, "Release": t.acquire(t.b, given)}
	t.note(asked)
	t.note(waited)

	reconnect := disconnected(t)
	for verb, call := range verbsOf(t.b) {
		ctx, cancel := context.WithTimeout(t.ctx, time.Second)
		err := t.faults.returns(verb, func() error { return call(ctx, leases[verb]) }, reconnect)
		waitedOut := ctx.Err() != nil && errors.Is(err, ctx.Err()) // a backend may wait for its server itself
		cancel()
		switch {
		case err == nil && verb == "Wait": // a hint
		case err == nil, backend.IsDefinite(err):
			t.faults.silences(t.b)
			t.Errorf("%s of a client that is disconnected: %v, want an unknown outcome", verb, err)
		case !waitedOut && !errors.Is(err, backend.ErrUnavailable):
			t.Errorf("%s: %v: %s", verb, err, unmarked)
		}
	}
	reconnect()
	if t.faults.recovered(kept) {
		t.faults.survived(kept)
		t.release(t.b, kept)
	}
}

// guessUnavailable reports what a lost reply shows, and ends the case. It fails nothing: the
// error may be the harness's own, and the first release of the contract had no ErrUnavailable.
func guessUnavailable(t *trial) {
	t.Helper()
	want := t.lease(long)
	t.faults.loseReply(t.b, want)
	_, err := t.b.Acquire(t.ctx, want)
	t.undo(t.b, want)
	f := report.NeedsField("Faults.Disconnect")
	if t.unknown(err) && !errors.Is(err, backend.ErrUnavailable) {
		f.Why += "; after a lost reply, " + unmarked
	}
	t.end(f)
}

// lostEveryRequest loses the first reply, then the second, and so on until it hits none. A verb may
// be several requests, such as a read and a conditional write.
func lostEveryRequest(t *trial) {
	key := t.key
	for i, play := range []func(){
		func() {
			want := t.lease(long)
			held := t.acquire(t.b, want)
			t.refused(t.peer)
			t.renew(t.b, held)
			t.refused(t.peer)
			t.release(t.b, held)
		},
		func() {
			want := t.lease(long)
			_, _ = t.b.Acquire(t.ctx, want)
			t.undo(t.b, want)
		},
	} {
		for answers := range mostAnswers {
			t.key = fmt.Sprint(key, ".", i, ".", answers)
			t.faults.record(fmt.Sprintf("the client loses the reply that follows %d others", answers))
			lost := sync.OnceValue(t.h.Faults.LoseReplyAfter(t.TB, raw(t.b), answers))
			t.atEnd = append(t.atEnd, func() { lost() })
			play()
			hit := lost()
			t.free()
			if !hit && answers == 0 {
				t.harnessFailed("Faults.LoseReplyAfter lost no reply")
			}
			if !hit {
				break
			}
			t.faults.recovered()
		}
	}
}
