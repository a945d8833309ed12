package conformance

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

var storeFaultChecks = []check{
	ofStore("context", 8, "The methods of a store return when their context ends, although the store does not answer.", pausing, storeContext),
	ofStore("cancel", 8, "The methods of a store return when they are cancelled, long before their deadline.", pausing, storeCancel),
	ofStore("own-reply", 1, "The reply to a call that has ended answers no later call.", pausing, storeOwnReply),
	ofStore("unavailable", 12, "The error of a broken connection is one of package net, or is marked as ErrUnavailable.", disconnecting, storeUnavailable),
}

var watchChecks = []check{
	ofStore("watch-wakes", 13, "Watch returns when the record is replaced by one that gives the waiter its turn.", watching, watchWakes),
	ofStore("watch-context", 8, "Watch returns when its context ends.", watching, watchContext),
}

// method is one call of a backend or a store, which has to reach the server.
type method struct {
	name string
	call func(context.Context) error
}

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

// outlasts reports whether a call is still running after limit. It does not wait for it then.
func outlasts(limit time.Duration, call func() error) (running bool, _ error) {
	answer := make(chan error, 1)
	go func() { answer <- call() }()
	if eventually(limit, func() bool { return len(answer) > 0 }) {
		return false, <-answer
	}
	return true, nil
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

// turnOf returns a record for which cas.Turn returns waiter.
func (t *storeTrial) turnOf(waiter string) []byte {
	return t.record(fmt.Sprintf(`,"queue":[%q],"turn":%s`, waiter, t.period()))
}

// watchWakes allows what the contract does: Watch may fail, as before a listener is ready, and may
// miss a change. It can't be of use if it does so every time.
func watchWakes(t *storeTrial) {
	const tries = 3
	last, missed := t.create(t.key), 0
	var failure error
	for pause := briefly; pause < soon; pause *= 2 {
		waiter, version := crand.Text()[:22], last.Version
		ctx, cancel := context.WithCancel(t.ctx)
		defer cancel()
		answer := make(chan error, 1)
		go func() { answer <- t.mine.(cas.Watcher).Watch(ctx, t.key, version, waiter) }()
		time.Sleep(pause)
		last = t.put(t.other, t.key, last, t.turnOf(waiter))
		if eventually(soon, func() bool { return len(answer) > 0 }) {
			if failure = <-answer; failure == nil {
				return
			}
		} else if missed++; missed == tries {
			t.Fatalf("%d times, Watch had not returned %v after the waiter's turn began; waiters are then late by a second", tries, soon)
		}
	}
	if t.h.Wakes {
		t.Fatalf("Watch never returned nil, although the harness says Wakes; its last error: %v", failure)
	}
	t.notChecked(fmt.Sprintf("Watch fails, so waiters poll: %v", failure))
}

func watchContext(t *storeTrial) {
	last, waiter := t.create(t.key), crand.Text()[:22]
	for n := range 3 { // the first may fail at once, while a listener starts
		ctx, cancel := endings[n%len(endings)].begin(t.ctx)
		defer cancel()
		if running, _ := outlasts(soon, func() error { return t.mine.(cas.Watcher).Watch(ctx, t.key, last.Version, waiter) }); running {
			t.put(t.other, t.key, last, t.turnOf(waiter)) // to end that call
			t.Fatalf("Watch did not return with its context, nor for %v", soon)
		}
		<-ctx.Done()
	}
}
