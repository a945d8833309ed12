package conformance

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var unavailableChecks = []check{
	{"lost/unavailable", 12, "The error of a broken connection is marked as ErrUnavailable, and loses no lease.", losing, lostUnavailable},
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
	f := needsField("Faults.Disconnect")
	if t.unknown(err) && !errors.Is(err, backend.ErrUnavailable) {
		f.Why += "; after a lost reply, " + unmarked
	}
	t.end(f)
}
