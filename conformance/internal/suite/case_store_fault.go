package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// methodCalls returns a call of each method except Watch. Each write uses its own record.
func (t *storeTrial) methodCalls() []namedCall {
	swapped, deleted, batched := t.mustCreate(t.key+"s"), t.mustCreate(t.key+"d"), t.mustCreate(t.key+"b")
	all := []namedCall{
		{"Get", func(ctx context.Context) error { return errorOf(t.mine.Get(ctx, t.key)) }},
		{"Swap", func(ctx context.Context) error {
			return errorOf(t.mine.Swap(ctx, t.key+"s", swapped.Version, t.newRecord("")))
		}},
	}
	if s, ok := t.mine.(cas.EntrySwapper); ok {
		absent := t.getWithWideBounds(t.key + "e")
		all = append(all, namedCall{"SwapEntry", func(ctx context.Context) error {
			return errorOf(s.SwapEntry(ctx, t.key+"e", absent, t.recordParts("")))
		}})
	}
	if s, ok := t.mine.(cas.Scanner); ok {
		all = append(all, namedCall{"Scan", func(ctx context.Context) error {
			return s.Scan(ctx, t.key, func(string, cas.Entry) error { return nil })
		}})
	}
	if s, ok := t.mine.(cas.Pager); ok {
		all = append(all, namedCall{"Page", func(ctx context.Context) error { return errorOf(s.Page(ctx, cas.PageQuery{Prefix: t.key})) }})
	}
	if s, ok := t.mine.(cas.Deleter); ok {
		all = append(all, namedCall{"Delete", func(ctx context.Context) error { return s.Delete(ctx, t.key+"d", deleted.Version) }})
	}
	if s, ok := t.mine.(cas.BatchDeleter); ok {
		all = append(all, namedCall{"DeleteBatch", func(ctx context.Context) error {
			return errorOf(s.DeleteBatch(ctx, map[string]string{t.key + "b": batched.Version}))
		}})
	}
	return all
}

func storeContext(t *storeTrial) {
	methods := t.methodCalls()
	pauseStore(t.trial)
	for _, m := range methods {
		ctx, cancel := context.WithTimeout(t.ctx, briefWait)
		running, err := stillRunningAfter(promptCallLimit, func() error { return m.call(ctx) })
		cancel()
		switch {
		case running:
			t.timingFatalf("%s did not return with its context, nor for %v", m.name, promptCallLimit)
		case err == nil && m.name == "Get":
			t.harnessFailed("Faults.Pause does nothing, as a Get was answered")
		case err == nil, errors.Is(err, cas.ErrConflict):
			t.fail(stall.Timing, "%s on a paused store: %v, want the error of its context", m.name, err)
		}
	}
}

func storeCancel(t *storeTrial) {
	methods := t.methodCalls()
	pauseStore(t.trial)
	for _, m := range methods {
		_ = t.faults.cancelInFlight(m) // store/context judges the errors
	}
}

// storeOwnReply checks that no Get receives the late reply to an earlier, abandoned Get.
func storeOwnReply(t *storeTrial) {
	t.mustCreate(t.key + "a")
	want := t.mustCreate(t.key)
	for _, e := range contextEndings {
		resume := pauseStore(t.trial)
		_ = t.faults.callBriefly("Get", e, func(ctx context.Context) error { return errorOf(t.mine.Get(ctx, t.key+"a")) }, resume)
		resume()
		for range callsUntilConnReuse {
			if d := diffEntries(t.mustGet(t.mine, t.key), want); d != "" {
				t.Fatalf("Get, after that of another key had ended by %s: %s; %s", e.name, d, staleReplyAdvice)
			}
		}
	}
}

func storeUnavailable(t *storeTrial) {
	methods := t.methodCalls()
	reconnect := disconnectClient(t.trial)
	for _, m := range methods {
		ctx, cancel := context.WithTimeout(t.ctx, time.Second)
		err := t.faults.wantReturn(m.name, func() error { return m.call(ctx) }, reconnect)
		waitedOut := ctx.Err() != nil && err != nil // the call may block until ctx ends
		cancel()
		if !waitedOut && !t.isOutage(err) {
			t.fail(stall.Timing, "%s of a client that is disconnected: %v, want an error that backend.Unavailable has marked", m.name, err)
		}
	}
}
