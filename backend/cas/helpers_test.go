package cas_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// server is a store in memory. Clients reach it through a link.
type server struct {
	tick time.Duration // of its clock; zero if it has none
	rate float64       // how much faster its clock runs than the clients'

	swapsEntries bool // its full links are EntrySwappers

	mu      sync.Mutex
	began   time.Time
	offset  time.Duration
	rows    map[string]cas.Entry
	writes  int
	deletes int
	down    bool
	changed chan struct{}
	foreign *cas.Foreign // of the key "k"

	// accepts plants a fault: it says whether a write with a wrong version succeeds.
	accepts func(op, key, version string) bool
}

func newServer(tick time.Duration) *server {
	return &server{tick: tick, began: time.Now(), rows: map[string]cas.Entry{}, changed: make(chan struct{})}
}

var errDown = backend.Unavailable(errors.New("connection refused"))

func (s *server) with(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *server) entry(key string) cas.Entry {
	e := s.rows[key]
	if key == "k" {
		e.Foreign = s.foreign
	}
	if s.tick > 0 {
		e.Earliest = time.Now().Add(s.offset + time.Duration(s.rate*float64(time.Since(s.began)))).Truncate(s.tick)
		e.Latest = e.Earliest.Add(s.tick)
	}
	return e
}

func (s *server) matches(op, key, version string) bool {
	return s.rows[key].Version == version || s.accepts != nil && s.accepts(op, key, version)
}

func (s *server) put(key string, data []byte) string {
	s.writes++
	s.rows[key] = cas.Entry{Data: data, Version: strconv.Itoa(s.writes)}
	close(s.changed)
	s.changed = make(chan struct{})
	return s.rows[key].Version
}

func (s *server) data(key string) (data string) {
	s.with(func() { data = string(s.rows[key].Data) })
	return data
}

// request is one message to the server.
type request struct {
	op, key string
	apply   func() // has the server carry it out, and may be called again
}

// link is a Store with the two required methods. A test sets its route to cause faults.
type link struct {
	server *server

	mu       sync.Mutex
	requests int
	route    func(context.Context, request) error // returns nil if the reply arrives
}

func (l *link) setRoute(route func(context.Context, request) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.route = route
}

// count returns how many requests f sends.
func (l *link) count(f func()) int {
	sent := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.requests
	}
	before := sent()
	f()
	return sent() - before
}

// send runs do on the server, and returns the result of the last time that it ran.
func send[T any](ctx context.Context, l *link, op, key string, do func(*server) (T, error)) (T, error) {
	var result, none T
	var failure error
	s := l.server
	r := request{op, key, func() {
		s.with(func() {
			if result, failure = none, errDown; !s.down {
				result, failure = do(s)
			}
		})
	}}
	l.mu.Lock()
	route := l.route
	l.requests++
	l.mu.Unlock()
	if route == nil {
		r.apply()
	} else if err := route(ctx, r); err != nil {
		return none, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return result, failure
}

func (l *link) Get(ctx context.Context, key string) (cas.Entry, error) {
	return send(ctx, l, "get", key, func(s *server) (cas.Entry, error) { return s.entry(key), nil })
}

func (l *link) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	return send(ctx, l, "swap", key, func(s *server) (string, error) {
		if !s.matches("swap", key, version) {
			return "", cas.ErrConflict
		}
		return s.put(key, data), nil
	})
}

// fullLink has all optional interfaces.
type fullLink struct{ *link }

func (l fullLink) Delete(ctx context.Context, key, version string) error {
	_, err := send(ctx, l.link, "delete", key, func(s *server) (struct{}, error) {
		if !s.matches("delete", key, version) {
			return struct{}{}, cas.ErrConflict
		}
		s.deletes++
		delete(s.rows, key)
		return struct{}{}, nil
	})
	return err
}

func (l fullLink) Scan(ctx context.Context, prefix string, visit func(string, cas.Entry) error) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found, err := send(ctx, l.link, "scan", prefix, func(s *server) (map[string]cas.Entry, error) {
		found := map[string]cas.Entry{}
		for key := range s.rows {
			if strings.HasPrefix(key, prefix) {
				found[key] = s.entry(key)
			}
		}
		return found, nil
	})
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(found))) {
		if err := visit(key, found[key]); err != nil {
			return err
		}
	}
	return err
}

func (l fullLink) Watch(ctx context.Context, key, version, waiter string) error {
	for {
		var e cas.Entry
		var changed chan struct{}
		l.server.with(func() { e, changed = l.server.rows[key], l.server.changed })
		if e.Version != version && cas.Turn(e.Data) == waiter {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

type entryLink struct{ fullLink }

func (l entryLink) SwapEntry(ctx context.Context, key string, old cas.Entry, parts [][]byte) (cas.Entry, error) {
	local := time.Now().UnixMicro()
	return send(ctx, l.link, "swap", key, func(s *server) (cas.Entry, error) {
		e := s.entry(key)
		now := min(max(local, e.Earliest.UnixMicro()), e.Latest.UnixMicro())
		if e.Version != old.Version || !bytes.Equal(e.Data, old.Data) || now < old.Earliest.UnixMicro() || e.Latest.After(old.Latest) {
			return cas.Entry{}, cas.ErrConflict
		}
		s.put(key, bytes.Join(parts, strconv.AppendInt(nil, now, 10)))
		return s.rows[key], nil
	})
}

// client is a backend with its link.
type client struct {
	*cas.Backend
	*link
}

// connect returns a client that has not tested the store yet.
func connect(t testing.TB, s *server, full bool, o *cas.Options) *client {
	t.Helper()
	l := &link{server: s}
	var store cas.Store = l
	if full && s.swapsEntries {
		store = entryLink{fullLink{l}}
	} else if full {
		store = fullLink{l}
	}
	b, err := cas.New(store, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return &client{b, l}
}

// checked returns a client of a store with all optional interfaces, after its self-test.
func checked(t testing.TB, s *server) *client {
	t.Helper()
	c := connect(t, s, true, nil)
	is(t, "Check", c.Check(context.Background()), nil)
	return c
}

func is(t testing.TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func lease(key, owner string, ttl time.Duration) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: ttl, Start: time.Now()}
}

func acquire(t testing.TB, b backend.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	got, err := b.Acquire(t.Context(), want)
	is(t, "Acquire", err, nil)
	return got
}

func refused(t testing.TB, b backend.Backend, key string) {
	t.Helper()
	_, err := b.Acquire(t.Context(), lease(key, "refused", time.Second))
	is(t, "Acquire", err, backend.ErrHeld)
}
