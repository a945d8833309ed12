package buffers

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// directCaller calls a backend without a session.
type directCaller struct {
	request
	b *backend.Stack

	// held is the test's current lease on key. Its strings are ordinary strings, not views of the
	// buffers that the test overwrites.
	held backend.Lease
}

func newDirectCaller(b backend.Backend) *directCaller {
	return &directCaller{b: backend.Resolve(b), held: leaseOf(key, "first")}
}

func leaseOf(key, owner string) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: 10 * time.Minute, Start: time.Now()}
}

func readerOf(key string) backend.Lease {
	l := leaseOf(key, "reader")
	l.Reader = true
	return l
}

// backendCalls lists each call of a backend. When they are made in this order, each returns the
// error in its field want.
var backendCalls = []struct {
	name string
	want error
	call func(ctx context.Context, d *directCaller) error
}{
	{"Acquire", nil, func(ctx context.Context, d *directCaller) error {
		got, err := d.b.Acquire(ctx, d.lendLease(d.held))
		d.held.Token = got.Token
		return err
	}},
	{"Acquire with a floor", nil, func(ctx context.Context, d *directCaller) error {
		d.held.Token += 10
		_, err := d.b.Acquire(ctx, d.lendLease(d.held))
		return err
	}},
	{"Acquire of a held key", backend.ErrHeld, func(ctx context.Context, d *directCaller) error {
		_, err := d.b.Acquire(ctx, d.lendLease(leaseOf(key, "rival")))
		return err
	}},
	{"Wait", nil, func(ctx context.Context, d *directCaller) error {
		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		want := leaseOf(key, "waiter")
		want.Ticket = backend.RankTicket(1)
		_, err := d.b.Waiter().Wait(ctx, d.lendLease(want))
		if errors.Is(err, context.DeadlineExceeded) {
			return nil
		}
		return err
	}},
	{"Release of a waiter", nil, func(ctx context.Context, d *directCaller) error {
		return d.b.Release(ctx, d.lendLease(leaseOf(key, "waiter")))
	}},
	{"Renew", nil, func(ctx context.Context, d *directCaller) error { return d.b.Renew(ctx, d.lendLease(d.held)) }},
	{"Describe", nil, func(ctx context.Context, d *directCaller) error {
		return d.b.Describe(ctx, d.lendLease(d.held), d.lendHolder())
	}},
	{"Inspect", nil, func(ctx context.Context, d *directCaller) error {
		_, err := d.b.Inspect(ctx, d.lendString(key))
		return err
	}},
	{"List", nil, func(ctx context.Context, d *directCaller) error {
		_, err := d.b.List(ctx, d.lendString("order"))
		return err
	}},
	{"Probe", nil, func(ctx context.Context, d *directCaller) error {
		_, err := d.b.Probe(ctx, d.lendStrings(key, "order-2"))
		return err
	}},
	{"Park", nil, func(ctx context.Context, d *directCaller) error {
		return d.b.Park(ctx, d.lendLease(d.held), time.Hour, d.lendHolder())
	}},
	{"Transfer", nil, func(ctx context.Context, d *directCaller) error {
		from := d.held
		d.held = leaseOf(key, "second")
		got, err := d.b.Transfer(ctx, d.lendLease(from), d.lendLease(d.held))
		d.held.Token = got.Token
		return err
	}},
	{"Revoke", nil, func(ctx context.Context, d *directCaller) error {
		_, err := d.b.Revoke(ctx, d.lendString(key), max(d.held.Token, 1))
		return err
	}},
	{"Acquire of a reader", nil, func(ctx context.Context, d *directCaller) error {
		_, err := d.b.Acquire(ctx, d.lendLease(readerOf("order-4")))
		return err
	}},
	{"Renew of a reader", nil, func(ctx context.Context, d *directCaller) error {
		return d.b.Renew(ctx, d.lendLease(readerOf("order-4")))
	}},
	{"Release", nil, func(ctx context.Context, d *directCaller) error {
		return d.b.Release(ctx, d.lendLease(readerOf("order-4")))
	}},
}

// callAll makes each call that b supports.
func callAll(t *testing.T, b backend.Backend) {
	d := newDirectCaller(b)
	for _, v := range backendCalls {
		if err := v.call(t.Context(), d); !errors.Is(err, v.want) && !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s: got %v, want %v", v.name, err, v.want)
		}
		d.wantBuffersUnreferenced(t, v.name)
	}
}

// delayLayer delays each call. On a node of a quorum, it keeps the request in flight after the
// other nodes have decided the outcome.
var delayLayer = backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
	time.Sleep(200 * time.Millisecond)
	return c.Next(ctx)
}})

// mapStore is a cas.Store that keeps the keys that it is given.
type mapStore struct {
	mu    sync.Mutex
	byKey map[string]cas.Entry
}

func (s *mapStore) Get(_ context.Context, key string) (cas.Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.byKey[key]
	e.Earliest = time.Now()
	e.Latest = e.Earliest
	return e, nil
}

func (s *mapStore) Swap(_ context.Context, key, version string, data []byte) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey[key].Version != version {
		return "", cas.ErrConflict
	}
	s.byKey[key] = cas.Entry{Data: data, Version: rand.Text()}
	return s.byKey[key].Version, nil
}

func TestBackendKeepsNoBuffer(t *testing.T) {
	for name, open := range map[string]func(t *testing.T) (backend.Backend, error){
		"memory": func(*testing.T) (backend.Backend, error) { return memory.New(nil), nil },
		"quorum": func(*testing.T) (backend.Backend, error) {
			return quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), delayLayer(memory.New(nil))}, &quorum.Options{NodeTimeout: time.Minute})
		},
		"cas": func(t *testing.T) (backend.Backend, error) {
			var r request
			defer r.wantBuffersUnreferenced(t, "New")
			return cas.New(&mapStore{byKey: map[string]cas.Entry{}}, &cas.Options{Name: r.lendString("records")})
		},
		"move": func(*testing.T) (backend.Backend, error) { return move.New(memory.New(nil), memory.New(nil)) },
		"retry": func(*testing.T) (backend.Backend, error) {
			return retry.Middleware(retry.FullJitter(time.Millisecond, time.Second))(memory.New(nil)), nil
		},
		"fencing": func(*testing.T) (backend.Backend, error) {
			return fencing.Middleware(new(fencing.Counter))(memory.New(nil)), nil
		},
		"telemetry": func(*testing.T) (backend.Backend, error) {
			spans := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(tracetest.NewSpanRecorder()))
			tel, err := telemetry.New(&telemetry.Options{TracerProvider: spans, KeyOnMetrics: true})
			if err != nil {
				return nil, err
			}
			return tel.Middleware(memory.New(nil)), nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := open(t)
				must(t, err)
				defer backend.Close(t.Context(), b)
				callAll(t, b)
			})
		})
	}
}

// If an Acquire fails, and the Release that should undo it fails too, package move remembers the
// lease. It must store a copy of the lease, not the caller's strings.
func TestMoveKeepsNoBufferOfAFailedAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fails := func(op backend.Op, err error) backend.Backend {
			return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
				if c.Op == op {
					return backend.Reply{}, err
				}
				return c.Next(ctx)
			}})(memory.New(nil))
		}
		b, err := move.New(fails(backend.OpRelease, backend.ErrUnavailable), fails(backend.OpAcquire, backend.ErrHeld))
		must(t, err)
		var r request
		if _, err := b.Acquire(t.Context(), r.lendLease(leaseOf(key, "first"))); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want the error of the undo", err)
		}
		r.wantBuffersUnreferenced(t, "Acquire")
	})
}

func openRedis(t *testing.T, servers []*redistest.Server) backend.Backend {
	var r request
	var urls []string
	for _, s := range servers {
		urls = append(urls, "redis://"+s.Addr+"?read_timeout=1m")
	}
	o := &redis.Options{MaxTTL: time.Hour, Unguarded: len(servers) > 1, Logger: slog.New(slog.DiscardHandler)}
	o.Quorum.NodeTimeout = time.Minute
	b, err := redis.Open(t.Context(), o, r.lendStrings(urls...)...)
	must(t, err)
	t.Cleanup(func() { b.Close(context.Background()) })
	r.wantBuffersUnreferenced(t, "Open")
	return b
}

func TestRedisKeepsNoBuffer(t *testing.T) {
	for name, n := range map[string]int{"one server": 1, "quorum": 3} {
		t.Run(name, func(t *testing.T) { callAll(t, openRedis(t, redistest.StartStore(t, redistest.Redis8, n))) })
	}
}

// A Redis request stays in flight after its caller has timed out, so it must not refer to the
// caller's buffers.
func TestAbandonedRequestKeepsNoBuffer(t *testing.T) {
	servers := redistest.StartStore(t, redistest.Redis8, 1)
	for _, v := range backendCalls {
		t.Run(v.name, func(t *testing.T) {
			d := newDirectCaller(openRedis(t, servers))
			servers[0].Freeze()
			defer servers[0].Thaw()
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			// Don't check the error: some calls report the missed deadline in their results
			// instead.
			_ = v.call(ctx, d)
			d.wantBuffersUnreferenced(t, v.name)
			runtime.KeepAlive(d)
		})
	}
}
