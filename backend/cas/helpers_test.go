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

// fakeServer is a store in memory. Clients reach it through a link.
type fakeServer struct {
	// clockResolution is the resolution of the server's clock, or zero if it has no clock.
	clockResolution time.Duration

	// clockDrift is the fraction by which the server's clock runs faster than the clients' clocks.
	clockDrift float64

	// supportsSwapEntry makes the clients that have all optional interfaces implement EntrySwapper
	// too.
	supportsSwapEntry bool

	mu          sync.Mutex
	began       time.Time
	clockOffset time.Duration
	records     map[string]cas.Entry
	writes      int
	deletes     int
	down        bool
	changed     chan struct{}
	foreign     *cas.Foreign // the foreign lock on the key "k"

	// acceptsWrongVersion plants a fault: it says whether a write with a wrong version succeeds.
	acceptsWrongVersion func(op, key, version string) bool
}

func newFakeServer(tick time.Duration) *fakeServer {
	return &fakeServer{clockResolution: tick, began: time.Now(), records: map[string]cas.Entry{}, changed: make(chan struct{})}
}

var errDown = backend.Unavailable(errors.New("connection refused"))

func (s *fakeServer) withLock(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *fakeServer) entry(key string) cas.Entry {
	e := s.records[key]
	if key == "k" {
		e.Foreign = s.foreign
	}
	if s.clockResolution > 0 {
		e.Earliest = time.Now().Add(s.clockOffset + time.Duration(s.clockDrift*float64(time.Since(s.began)))).Truncate(s.clockResolution)
		e.Latest = e.Earliest.Add(s.clockResolution)
	}
	return e
}

func (s *fakeServer) matches(op, key, version string) bool {
	return s.records[key].Version == version || s.acceptsWrongVersion != nil && s.acceptsWrongVersion(op, key, version)
}

func (s *fakeServer) put(key string, data []byte) string {
	s.writes++
	s.records[key] = cas.Entry{Data: data, Version: strconv.Itoa(s.writes)}
	close(s.changed)
	s.changed = make(chan struct{})
	return s.records[key].Version
}

func (s *fakeServer) data(key string) (data string) {
	s.withLock(func() { data = string(s.records[key].Data) })
	return data
}

// request is one message to the server.
type request struct {
	op, key string

	// apply executes the request on the server. It may be called more than once.
	apply func()
}

// link is one client's connection to a fakeServer. It implements only Get and Swap. A test injects
// faults by setting route.
type link struct {
	server *fakeServer

	mu       sync.Mutex
	requests int

	// route decides what happens to a request. It returns nil if the reply arrives.
	route func(context.Context, request) error
}

func (l *link) setRoute(route func(context.Context, request) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.route = route
}

// countRequests returns how many requests f sends.
func (l *link) countRequests(f func()) int {
	sent := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.requests
	}
	before := sent()
	f()
	return sent() - before
}

// sendRequest runs do on the server, and returns the result of the last time that it ran.
func sendRequest[T any](ctx context.Context, l *link, op, key string, do func(*fakeServer) (T, error)) (T, error) {
	var result, none T
	var failure error
	s := l.server
	r := request{op, key, func() {
		s.withLock(func() {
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
	return sendRequest(ctx, l, "get", key, func(s *fakeServer) (cas.Entry, error) { return s.entry(key), nil })
}

func (l *link) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	return sendRequest(ctx, l, "swap", key, func(s *fakeServer) (string, error) {
		if !s.matches("swap", key, version) {
			return "", cas.ErrConflict
		}
		return s.put(key, data), nil
	})
}

// fullLink is a link that is also a Deleter, a Scanner and a Watcher.
type fullLink struct{ *link }

func (l fullLink) Delete(ctx context.Context, key, version string) error {
	_, err := sendRequest(ctx, l.link, "delete", key, func(s *fakeServer) (struct{}, error) {
		if !s.matches("delete", key, version) {
			return struct{}{}, cas.ErrConflict
		}
		s.deletes++
		delete(s.records, key)
		return struct{}{}, nil
	})
	return err
}

func (l fullLink) Scan(ctx context.Context, prefix string, visit func(string, cas.Entry) error) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found, err := sendRequest(ctx, l.link, "scan", prefix, func(s *fakeServer) (map[string]cas.Entry, error) {
		found := map[string]cas.Entry{}
		for key := range s.records {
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
		l.server.withLock(func() { e, changed = l.server.records[key], l.server.changed })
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

type entrySwapperLink struct{ fullLink }

func (l entrySwapperLink) SwapEntry(ctx context.Context, key string, old cas.Entry, parts [][]byte) (cas.Entry, error) {
	local := time.Now().UnixMicro()
	return sendRequest(ctx, l.link, "swap", key, func(s *fakeServer) (cas.Entry, error) {
		e := s.entry(key)
		now := min(max(local, e.Earliest.UnixMicro()), e.Latest.UnixMicro())
		if e.Version != old.Version || !bytes.Equal(e.Data, old.Data) || now < old.Earliest.UnixMicro() || e.Latest.After(old.Latest) {
			return cas.Entry{}, cas.ErrConflict
		}
		s.put(key, bytes.Join(parts, strconv.AppendInt(nil, now, 10)))
		return s.records[key], nil
	})
}

// client is a backend together with its connection to the fake server.
type client struct {
	*cas.Backend
	*link
}

// newClient returns a client that has not tested the store yet.
func newClient(t testing.TB, s *fakeServer, allInterfaces bool, o *cas.Options) *client {
	t.Helper()
	l := &link{server: s}
	var store cas.Store = l
	if allInterfaces && s.supportsSwapEntry {
		store = entrySwapperLink{fullLink{l}}
	} else if allInterfaces {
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

// newCheckedClient returns a client of a store with all optional interfaces, after its self-test.
func newCheckedClient(t testing.TB, s *fakeServer) *client {
	t.Helper()
	c := newClient(t, s, true, nil)
	wantErrorIs(t, "Check", c.Check(context.Background()), nil)
	return c
}

func wantErrorIs(t testing.TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func newLease(key, owner string, ttl time.Duration) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: ttl, Start: time.Now()}
}

func mustAcquire(t testing.TB, b backend.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	got, err := b.Acquire(t.Context(), want)
	wantErrorIs(t, "Acquire", err, nil)
	return got
}

func wantRefused(t testing.TB, b backend.Backend, key string) {
	t.Helper()
	_, err := b.Acquire(t.Context(), newLease(key, "refused", time.Second))
	wantErrorIs(t, "Acquire", err, backend.ErrHeld)
}
