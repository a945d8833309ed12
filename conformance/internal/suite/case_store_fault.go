package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

// methods returns a call of each method except Watch. Each that writes has a record of its own.
func (t *storeTrial) methods() []method {
	swapped, deleted, batched := t.create(t.key+"s"), t.create(t.key+"d"), t.create(t.key+"b")
	all := []method{
		{"Get", func(ctx context.Context) error { _, err := t.mine.Get(ctx, t.key); return err }},
		{"Swap", func(ctx context.Context) error {
			_, err := t.mine.Swap(ctx, t.key+"s", swapped.Version, t.record(""))
			return err
		}},
	}
	if s, ok := t.mine.(cas.EntrySwapper); ok {
		absent := t.possible(t.key + "e")
		all = append(all, method{"SwapEntry", func(ctx context.Context) error {
			_, err := s.SwapEntry(ctx, t.key+"e", absent, t.parts(""))
			return err
		}})
	}
	if s, ok := t.mine.(cas.Scanner); ok {
		all = append(all, method{"Scan", func(ctx context.Context) error {
			return s.Scan(ctx, t.key, func(string, cas.Entry) error { return nil })
		}})
	}
	if s, ok := t.mine.(cas.Pager); ok {
		all = append(all, method{"Page", func(ctx context.Context) error { _, err := s.Page(ctx, cas.PageQuery{Prefix: t.key}); return err }})
	}
	if s, ok := t.mine.(cas.Deleter); ok {
		all = append(all, method{"Delete", func(ctx context.Context) error { return s.Delete(ctx, t.key+"d", deleted.Version) }})
	}
	if s, ok := t.mine.(cas.BatchDeleter); ok {
		all = append(all, method{"DeleteBatch", func(ctx context.Context) error {
			_, err := s.DeleteBatch(ctx, map[string]string{t.key + "b": batched.Version})
			return err
		}})
	}
	return all
}

func storeContext(t *storeTrial) {
	methods := t.methods()
	t.faults.during("the store is paused", t.h.Faults.Pause, t.b)
	for _, m := range methods {
		ctx, cancel := context.WithTimeout(t.ctx, briefly)
		running, err := outlasts(soon, func() error { return m.call(ctx) })
		cancel()
		switch {
		case running:
			t.Fatalf("%s did not return with its context, nor for %v", m.name, soon)
		case err == nil && m.name == "Get":
			t.harnessFailed("Faults.Pause does nothing, as a Get was answered")
		case err == nil, errors.Is(err, cas.ErrConflict):
			t.Errorf("%s on a paused store: %v, want the error of its context", m.name, err)
		}
	}
}

func storeCancel(t *storeTrial) {
	methods := t.methods()
	paused(t.trial)
	for _, m := range methods {
		_ = t.faults.cancelled(m) // store/context judges the errors
	}
}

// storeOwnReply abandons the read of one record, and then reads another.
func storeOwnReply(t *storeTrial) {
	t.create(t.key + "a")
	want := t.create(t.key)
	for _, e := range endings {
		resume := paused(t.trial)
		ctx, cancel := e.begin(t.ctx)
		_ = t.faults.returns("Get", func() error { return errorOf(t.mine.Get(ctx, t.key+"a")) }, resume)
		cancel()
		resume()
		for range reuses {
			if d := difference(t.get(t.mine, t.key), want); d != "" {
				t.Fatalf("Get, after that of another key had ended by %s: %s; %s", e.name, d, staleReply)
			}
		}
	}
}

func storeUnavailable(t *storeTrial) {
	methods := t.methods()
	reconnect := t.faults.during("the client is disconnected", t.h.Faults.Disconnect, t.b)
	for _, m := range methods {
		ctx, cancel := context.WithTimeout(t.ctx, time.Second)
		err := t.faults.returns(m.name, func() error { return m.call(ctx) }, reconnect)
		waitedOut := ctx.Err() != nil && err != nil // a store may wait for its server itself
		cancel()
		if !waitedOut && !t.passes(err) {
			t.Errorf("%s of a client that is disconnected: %v, want an error that backend.Unavailable has marked", m.name, err)
		}
	}
}
