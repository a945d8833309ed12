package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// withTwoProcesses runs f with two processes on one server, and then with two on a quorum.
func withTwoProcesses(t *testing.T, f func(t *testing.T, a, b *testRig)) {
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var servers []backend.Backend
				for range n {
					servers = append(servers, memory.New(nil))
				}
				f(t, newProcess(t, servers), newProcess(t, servers))
			})
		})
	}
}

func newProcess(t *testing.T, servers []backend.Backend) *testRig {
	r := newRig(t, nil)
	var nodes []backend.Backend
	for _, s := range servers {
		nodes = append(nodes, r.tel.Middleware(s))
	}
	b := nodes[0]
	if len(nodes) > 1 {
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { q.Close(context.Background()) })
		b = r.tel.Middleware(q)
	}
	r.startSession(b, &mutex.Options{Report: func(string, error) {}})
	t.Cleanup(func() {
		r.session.Close(context.Background())
		time.Sleep(time.Minute)
		if n := telemetry.Tracked(b); n != 0 {
			t.Errorf("the layer still tracks %d locks and holds", n)
		}
	})
	return r
}

// runInNewTrace calls f in a new trace, with a deadline.
func (r *testRig) runInNewTrace(d time.Duration, f func(context.Context) error) trace.TraceID {
	ctx, cancel := context.WithTimeout(r.t.Context(), d)
	defer cancel()
	ctx, span := r.tracer().Start(ctx, "request")
	defer span.End()
	_ = f(ctx) // the tests read the outcome from the spans
	return span.SpanContext().TraceID()
}

func (r *testRig) spansOfTrace(id trace.TraceID) []sdktrace.ReadOnlySpan {
	synctest.Wait()
	return slices.DeleteFunc(r.spans.Ended(), func(s sdktrace.ReadOnlySpan) bool { return s.SpanContext().TraceID() != id })
}

// mustFindSpan returns the first span of a trace with that name.
func (r *testRig) mustFindSpan(id trace.TraceID, name string) sdktrace.ReadOnlySpan {
	r.t.Helper()
	for _, s := range r.spansOfTrace(id) {
		if s.Name() == name {
			return s
		}
	}
	r.t.Fatalf("the trace has no span %q", name)
	return nil
}

func (r *testRig) wantSpan(id trace.TraceID, name, want string) {
	r.t.Helper()
	if got := r.describeSpan(r.mustFindSpan(id, name), r.spanNames()); got != name+want {
		r.t.Errorf("got  %s\nwant %s", got, name+want)
	}
}

func attributeOf(s sdktrace.ReadOnlySpan, name string) string {
	for _, kv := range s.Attributes() {
		if string(kv.Key) == "distmutex."+name {
			return fmt.Sprint(kv.Value.AsInterface())
		}
	}
	return ""
}

func (r *testRig) wantAttribute(id trace.TraceID, name, want string) {
	r.t.Helper()
	if got := attributeOf(r.mustFindSpan(id, "acquire lock"), name); got != want {
		r.t.Errorf("%s is %q, want %q", name, got, want)
	}
}

func (r *testRig) wantLink(waiter, holder trace.TraceID) {
	r.t.Helper()
	links := r.mustFindSpan(waiter, "acquire lock").Links()
	if len(links) != 1 || !links[0].SpanContext.Equal(r.mustFindSpan(holder, "acquire lock").SpanContext()) {
		r.t.Errorf("got the links %v, want one to the trace %v", links, holder)
	}
}

func TestWaiterSpansNameTheirHolder(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
		holder := a.runInNewTrace(time.Second, a.m.Lock)
		a.wantAttribute(holder, "holder.token", "")
		for _, r := range []*testRig{a, b} {
			var waiters [4]trace.TraceID // at most one of them asks the store
			var all sync.WaitGroup
			for i := range waiters {
				all.Go(func() {
					time.Sleep(time.Duration(i/2) * 300 * ms)
					waiters[i] = r.runInNewTrace(time.Second, r.m.Lock)
				})
			}
			all.Wait()
			for _, waiter := range waiters {
				r.wantAttribute(waiter, "holder.token", fmt.Sprint(int64(a.m.Current().Token())))
				r.wantAttribute(waiter, "cause", "blocked")
				if r == a {
					r.wantLink(waiter, holder)
				}
			}
		}
	})
}

func TestWaiterLinksToAHolderInAnotherSession(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		holder := r.runInNewTrace(time.Second, r.m.Lock)
		r.startSession(r.tel.Middleware(r.server), nil)
		r.wantLink(r.runInNewTrace(time.Second, r.m.Lock), holder)
	})
}

func TestWriterLinksToTheOldestReader(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, r, _ *testRig) {
		rw := r.session.RWMutex("k")
		first := r.runInNewTrace(time.Second, rw.RLock)
		r.runInNewTrace(time.Second, rw.RLock)
		r.wantLink(r.runInNewTrace(500*ms, rw.Lock), first)
	})
}

func TestWaiterIdentifiesItsHolderAfterAHandOver(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
		first := a.runInNewTrace(time.Second, a.m.Lock)
		time.AfterFunc(5*ms, func() { a.m.Unlock(t.Context()) })
		second := a.runInNewTrace(time.Second, a.m.Lock)
		a.wantLink(second, first)
		token := int64(a.m.Current().Token())

		told := attributeOf(b.mustFindSpan(b.runInNewTrace(time.Second, b.m.Lock), "acquire lock"), "holder.token")
		if told == "" {
			t.Fatal("the waiter names no holder")
		}
		if told != fmt.Sprint(token) {
			a.wantAttribute(second, "lease.token", told)
		}
		a.m.Unlock(t.Context())
		a.wantSpan(second, "hold lock", fmt.Sprintf(" < request: 1s, ok, token %d, reason unlocked", token))
	})
}

func TestTraceOfATimedOutLockExcludesTheNextCallersWait(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
		a.mustLock()
		synctest.Wait() // let the last node answer
		time.AfterFunc(3*time.Second, func() { a.m.Unlock(t.Context()) })
		gaveUp := make(chan trace.TraceID, 1)
		deadline := time.Now().Add(time.Second)
		go func() { gaveUp <- b.runInNewTrace(time.Second, b.m.Lock) }()
		time.Sleep(500 * ms)
		second := b.runInNewTrace(time.Minute, b.m.Lock)

		for _, s := range b.spansOfTrace(<-gaveUp) {
			if s.EndTime().After(deadline) || attributeOf(s, "token") != "" {
				t.Errorf("the trace of the caller that gave up has %s", b.describeSpan(s, b.spanNames()))
			}
		}
		b.wantAttribute(second, "token", fmt.Sprint(int64(b.m.Current().Token())))
		if got, want := b.mustFindSpan(second, "wait").StartTime(), deadline.Add(-500*ms); !got.Equal(want) {
			t.Errorf("the second caller's wait begins at %v, want %v", got, want)
		}
	})
}

func TestFullSemaphoreMakesFewSpans(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
		use := func(r *testRig, weight int) func(context.Context) error {
			return func(ctx context.Context) error {
				return r.session.Semaphore("k", 20).Do(ctx, weight, func(context.Context) error {
					time.Sleep(5 * time.Second)
					return nil
				})
			}
		}
		go a.runInNewTrace(time.Minute, use(a, 20))
		time.Sleep(time.Second)
		for _, patience := range []time.Duration{2 * time.Second, time.Minute} {
			waiter := b.runInNewTrace(patience, use(b, 1))
			var got []string
			for _, s := range b.spansOfTrace(waiter) {
				parent := b.spanNames()[s.Parent().SpanID()]
				if ofNode := parent == "acquire attempt" || parent == "release lock"; !ofNode {
					got = append(got, s.Name())
				}
			}
			want := []string{"acquire attempt", "wait", "acquire lock", "request"}
			if patience == time.Minute {
				want = slices.Insert(want, 3, "release lock", "hold lock")
			}
			if !slices.Equal(got, want) {
				t.Errorf("got the spans %q, want %q", got, want)
			}
			if s := b.mustFindSpan(waiter, "wait"); s.EndTime().Sub(s.StartTime()) < 2*time.Second {
				t.Errorf("got %s, want the whole wait", b.describeSpan(s, b.spanNames()))
			}
			if attributeOf(b.mustFindSpan(waiter, "acquire lock"), "holder.token") == "" {
				t.Error("the waiter names no holder")
			}
		}
		if n := len(a.endedSpans()["hold lock"]); n != 1 {
			t.Errorf("a hold of 20 slots has %d spans, want 1", n)
		}
	})
}

func TestLossFailsTheCallersTrace(t *testing.T) {
	runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
		id := r.runInNewTrace(time.Hour, func(outer context.Context) error {
			return r.m.Do(outer, func(ctx context.Context) error {
				if trace.SpanFromContext(ctx) != trace.SpanFromContext(outer) {
					t.Error("the caller's spans get another parent")
				}
				<-ctx.Done()
				return nil
			})
		})
		r.wantSpan(id, "hold lock", " < request: 59.999s, !lost, token 1, reason max_hold")
	})
}

func TestLeaderHasNoHoldSpanAndStandbyIsNotBlocked(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
		a.m.Lead(t.Context(), func(context.Context) error {
			standby := b.m.ForLeader().With(mutex.LockOptions{Label: "b"})
			b.wantAttribute(b.runInNewTrace(time.Second, standby.Lock), "cause", "")
			return nil
		})
		if all := a.endedSpans(); len(all["hold lock"]) != 0 || len(all["release lock"]) != 1 {
			t.Errorf("got %v, want a release and no hold", all)
		}
	})
}

func TestUnresponsiveStoreIsReportedAsUnavailableNotBlocked(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.server.OnAcquire(neverAnswer)
		go r.runInNewTrace(2*time.Second, r.m.Lock)
		synctest.Wait()
		r.wantAttribute(r.runInNewTrace(time.Second, r.m.Lock), "cause", "unavailable")
		time.Sleep(time.Minute)
	})
}

func TestOutageSetsTheSpanCauseToUnavailable(t *testing.T) {
	runWithRig(t, &mutex.Options{Patience: -1}, func(t *testing.T, r *testRig) {
		r.server.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, errors.Join(backend.ErrUnavailable, errConnReset)
		})
		r.wantSpan(r.runInNewTrace(time.Second, r.m.TryLock), "acquire lock", " < request: 0s, !unknown, attempts 1, try true, cause unavailable")
	})
}

func TestStallMetricGrowsWhileTheSameHolderBlocks(t *testing.T) {
	for name, tc := range map[string]struct {
		between func(holder *testRig)
		want    string
	}{
		"the same holder": {func(*testRig) {}, "2: 11s"},
		"a long gap":      {func(*testRig) { time.Sleep(10 * time.Minute) }, "2: 0s"},
		"another holder": {func(holder *testRig) {
			holder.m.Unlock(holder.t.Context())
			synctest.Wait()
			holder.mustLock()
		}, "2: 0s"},
	} {
		t.Run(name, func(t *testing.T) {
			withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
				a.mustLock()
				synctest.Wait() // let the last node answer
				b.runInNewTrace(time.Second, b.m.Lock)
				time.Sleep(10 * time.Second)
				tc.between(a)
				synctest.Wait()
				b.runInNewTrace(time.Second, b.m.Lock)
				b.wantStalls(tc.want)
			})
		})
	}
}

func (r *testRig) wantStalls(want string) {
	r.t.Helper()
	if got := r.metrics(); !slices.Contains(got, "stall.duration{} "+want) {
		r.t.Errorf("want stalls of %s in\n%s", want, strings.Join(got, "\n"))
	}
}

// After one goroutine hands the lock to another, the session and the store know the hold by
// different tokens. The stall metric must not mistake that for a change of holder, even without
// tracing.
func TestStallMetricSeesOneHolderAfterAnUntracedHandOver(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.metricReader = sdkmetric.NewManualReader()
		tel, err := telemetry.New(&telemetry.Options{
			TracerProvider: noop.NewTracerProvider(),
			MeterProvider:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(r.metricReader)),
		})
		if err != nil {
			t.Fatal(err)
		}
		b := tel.Middleware(r.server)
		r.startSession(b, &mutex.Options{})
		held := r.m
		r.mustLock()
		time.AfterFunc(5*ms, func() { held.Unlock(t.Context()) })
		r.mustLock()
		defer held.Unlock(t.Context())

		r.startSession(b, nil)
		r.runInNewTrace(time.Second, held.Lock)
		r.runInNewTrace(time.Second, r.m.Lock)
		r.wantStalls("2: 1s")
	})
}

func TestStallMetricResetsSoonerIfTheHolderHasNoToken(t *testing.T) {
	for gap, want := range map[time.Duration]string{10 * time.Second: "2: 11s", 6 * time.Minute: "2: 0s"} {
		t.Run(gap.String(), func(t *testing.T) {
			withTwoProcesses(t, func(t *testing.T, a, b *testRig) {
				rw := a.session.RWMutex("k")
				for range 2 {
					a.runInNewTrace(time.Second, rw.RLock)
					synctest.Wait() // let the last node answer
					b.runInNewTrace(time.Second, b.m.Lock)
					rw.RUnlock(t.Context())
					time.Sleep(gap)
				}
				b.wantStalls(want)
			})
		})
	}
}

func TestWaiterLinksToAHolderThatHangsPastMaxHold(t *testing.T) {
	withTwoProcesses(t, func(t *testing.T, r, _ *testRig) {
		m := r.m.With(mutex.LockOptions{MaxHold: time.Minute})
		holder := r.runInNewTrace(time.Second, m.Lock)
		time.Sleep(2 * time.Minute)
		waiter := r.runInNewTrace(time.Second, m.Lock)
		r.wantLink(waiter, holder)
		r.wantAttribute(waiter, "holder.token", attributeOf(r.mustFindSpan(holder, "acquire lock"), "token"))

		m.Unlock(t.Context())
		r.wantAttribute(r.runInNewTrace(time.Second, m.Lock), "holder.token", "")
	})
}
