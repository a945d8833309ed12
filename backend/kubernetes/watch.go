package kubernetes

import (
	"context"
	"io"
	"net/http"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
)

const (
	// watchLinger is how long a watch stays open without waiters, since a waiter leaves the watch
	// whenever it rereads the Lease. It is also how long waiters poll after a watch has failed.
	watchLinger = 5 * time.Second

	// maxWatches limits how many Leases have a watch of their own. Waiters for further keys share
	// one watch of all Leases. That shared watch needs more rights, and also delivers the changes
	// of locks that this client is not waiting for.
	maxWatches = 8
	allLeases  = ""
)

// leaseWatch is one watch request, which this client's waiters share. store.mu guards its fields.
type leaseWatch struct {
	waiters int
	idle    *time.Timer // ends the watch; runs while there are no waiters
	leases  map[string]*leaseState

	err   error         // why the watch has ended
	ended chan struct{} // closed when err is set
}

// leaseState is what a watch has seen of a Lease.
type leaseState struct {
	last    leaseEvent
	changed chan struct{} // closed and replaced whenever the field named last changes
}

func (w *leaseWatch) stateOf(name string) *leaseState {
	if w.leases[name] == nil {
		w.leases[name] = &leaseState{changed: make(chan struct{})}
	}
	return w.leases[name]
}

// leaseEvent is what waiters need to know about a state of the Lease.
type leaseEvent struct {
	version     string
	reservedFor string // the waiter for which the key is reserved

	// vacated is set if another program has freed the key. The key is then reserved for nobody, so
	// all waiters wake.
	vacated bool
}

func eventOf(kind watch.EventType, l *coordinationv1.Lease) leaseEvent {
	e, err := entryOf(l)
	if err != nil || kind == watch.Deleted {
		return leaseEvent{vacated: true}
	}
	term, _ := cas.TermOf(e.Data) // the waiter's own read reports a bad record
	return leaseEvent{version: e.Version, reservedFor: cas.Turn(e.Data), vacated: term.Foreign && e.Foreign.Holder == ""}
}

func (s *store) Watch(ctx context.Context, key, version, waiter string) error {
	w, state, err := s.joinWatch(key)
	if err != nil {
		return err
	}
	defer s.leaveWatch(w)
	for {
		s.mu.Lock()
		last := state.last
		changed := state.changed
		s.mu.Unlock()
		if last.version != version && (last.vacated || last.reservedFor == waiter) {
			return nil
		}
		select {
		case <-changed:
		case <-w.ended:
			return w.err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// joinWatch adds a waiter to a watch that covers key, which it starts if there is none.
func (s *store) joinWatch(key string) (*leaseWatch, *leaseState, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name := LeaseName(key)
	watched := name
	if s.watches[name] == nil && len(s.watches) >= maxWatches {
		watched = allLeases
	}
	w := s.watches[watched]
	if w == nil {
		ctx, stop := context.WithCancel(s.lifetime)
		w = &leaseWatch{leases: make(map[string]*leaseState), ended: make(chan struct{}), idle: time.AfterFunc(watchLinger, stop)}
		if !s.running.Go(func() { defer stop(); s.runWatch(ctx, key, watched, w) }) {
			return nil, nil, errClosed
		}
		s.watches[watched] = w
	}
	w.idle.Stop()
	if w.err != nil {
		return nil, nil, w.err
	}
	w.waiters++
	return w, w.stateOf(name), nil
}

func (s *store) leaveWatch(w *leaseWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.waiters--
	if w.waiters == 0 && w.err == nil {
		w.idle.Reset(watchLinger)
	}
}

func (s *store) publish(w *leaseWatch, kind watch.EventType, l *coordinationv1.Lease) {
	last := eventOf(kind, l)
	s.mu.Lock()
	defer s.mu.Unlock()
	state := w.stateOf(l.Name)
	close(state.changed)
	state.last = last
	state.changed = make(chan struct{})
	if kind == watch.Deleted {
		delete(w.leases, l.Name) // the Lease's waiters return, and read it again
	}
}

// runWatch runs one watch, and returns when another watch may take its place. key is the key for
// which it was started.
func (s *store) runWatch(ctx context.Context, key, watched string, w *leaseWatch) {
	began := time.Now()
	err := s.followWatch(ctx, watched, w)
	s.mu.Lock()
	w.err = err
	close(w.ended)
	s.mu.Unlock()
	if ctx.Err() == nil && err != io.EOF && s.opts.Report != nil {
		s.opts.Report(backend.WrapError(ctx, "watch", key, s.opts.Name, classifyError(err)))
	}
	// Allow no new watch until watchLinger has passed since this one began. That delays only the
	// replacement of a watch that ended early, not of one that the server has ended routinely after
	// a while.
	sleep.For(ctx, watchLinger-time.Since(began))
	s.mu.Lock()
	defer s.mu.Unlock()
	w.idle.Stop()
	delete(s.watches, watched)
}

// followWatch publishes the states of the watched Leases until the watch ends, and returns why it
// did. The ordinary end is io.EOF.
func (s *store) followWatch(ctx context.Context, watched string, w *leaseWatch) error {
	if err := s.throttle.wait(ctx, ""); err != nil {
		return err
	}
	// Watch from resourceVersion 0. The server then first sends the state in its cache, so no
	// change is missed. Watching from the version that the waiter has read would fail with 410 Gone
	// if the Lease has not changed for a long time.
	r := s.leaseRequest("GET").Param("watch", "true").Param("resourceVersion", "0")
	if watched == allLeases {
		r = r.Param("labelSelector", formatLabel)
	} else {
		r = r.Param("fieldSelector", fields.OneTermEqualSelector("metadata.name", watched).String())
	}
	var header http.Header
	stream, err := r.Watch(withHeaderCapture(ctx, &header))
	if err != nil {
		s.throttle.pauseIfThrottled("", header, err)
		return err
	}
	defer stream.Stop()
	for e := range stream.ResultChan() {
		l, ok := e.Object.(*coordinationv1.Lease)
		if !ok {
			return apierrors.FromObject(e.Object)
		}
		s.publish(w, e.Type, l)
	}
	return io.EOF
}
