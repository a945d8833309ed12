package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/spanbudget"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// renewingOptions makes a hold renew at about 3 s, 6 s and so on.
var renewingOptions = &mutex.Options{TTL: ttl, MaxHold: time.Minute}

// withAcquireSpans returns spans plus the spans of an uncontended Lock.
func withAcquireSpans(spans ...string) []string {
	return append(spans,
		"acquire attempt < acquire lock: 0s, ok, token 1",
		"acquire lock: 0s, ok, token 1, attempts 1")
}

func withAcquireMetrics(metrics ...string) []string {
	return append(metrics, `acquire.duration{outcome=ok} 1: 0s`, `acquire.attempts{outcome=ok} 1: 1`, `waiting{} 0`)
}

// answerRenewalsWith makes renewals take 5 ms and end with err.
func (s *fakeServer) answerRenewalsWith(err error) {
	s.OnRenew(func(ctx context.Context, held backend.Lease) error {
		time.Sleep(5 * ms)
		if err != nil {
			return err
		}
		return s.Inner.Renew(ctx, held)
	})
}

// A renewal has its own trace, even if the context of Lock had one.
func TestRenewalHasItsOwnTrace(t *testing.T) {
	runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
		r.server.answerRenewalsWith(nil)
		ctx, parent := r.tracer().Start(t.Context(), "caller")
		if err := r.m.Lock(ctx); err != nil {
			t.Fatal(err)
		}
		parent.End()
		time.Sleep(4 * time.Second)
		all := r.endedSpans()
		locked, renewed := all["acquire lock"][0], all["renew lock"][0]
		if renewed.Parent().IsValid() || renewed.SpanContext().TraceID() == locked.SpanContext().TraceID() {
			t.Errorf("the renewal is part of the trace of the Lock; parent %v", renewed.Parent())
		}
		if locked.Parent().SpanID() != parent.SpanContext().SpanID() {
			t.Error("the Lock is not the caller's")
		}
		if got := r.describeSpan(renewed, r.spanNames()); got != "renew lock ~ acquire lock: 5ms, ok, token 1" {
			t.Errorf("got %s", got)
		}
		r.wantMetrics(withAcquireMetrics(`held{} 1`, `renew.duration{outcome=ok} 1: 0.005s`, `renew.validity{} 1: 0.7`)...)
	})
}

// unsampledContext returns the context of a request whose remote parent span is not sampled.
func unsampledContext(t *testing.T) context.Context {
	request := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}})
	return trace.ContextWithRemoteSpanContext(t.Context(), request)
}

func TestUnsampledRequestLeavesNoSpans(t *testing.T) {
	work := func(context.Context) error {
		time.Sleep(8 * time.Second)
		return nil
	}
	requests := map[string]func(context.Context, *mutex.Session) error{
		"Do": func(ctx context.Context, s *mutex.Session) error { return s.Mutex("k").Do(ctx, work) },
		"All": func(ctx context.Context, s *mutex.Session) error {
			return s.All(keysUpTo(fewKeys)...).Do(ctx, func(ctx context.Context, _ *mutex.Holds) error { return work(ctx) })
		},
		"Semaphore": func(ctx context.Context, s *mutex.Session) error { return s.Semaphore("k", 3).Do(ctx, 2, work) },
		"twice in a row": func(ctx context.Context, s *mutex.Session) error {
			quick := func(context.Context) error { return nil }
			return errors.Join(s.Mutex("k").Do(ctx, work), s.Mutex("k").Do(ctx, quick))
		},
		"Renew without the request's context": func(ctx context.Context, s *mutex.Session) error {
			h, err := s.Mutex("k").Hold(ctx)
			if err != nil {
				return err
			}
			return errors.Join(work(ctx), h.Renew(context.Background()), h.Unlock(ctx))
		},
	}
	for how, o := range map[string]mutex.Options{"plain": {}, "MinHold": {MinHold: time.Minute}, "AsyncUnlock": {AsyncUnlock: true}, "Linger": {Linger: 10 * ms}} {
		for name, request := range requests {
			t.Run(how+"/"+name, func(t *testing.T) {
				onServerAndQuorum(t, o, func(t *testing.T, c *clusterRig) {
					c.wantNoErr(request(unsampledContext(t), c.session))
					time.Sleep(2 * time.Minute)
					for _, s := range c.spans.Started() {
						t.Errorf("got the span %q, want none", s.Name())
					}
					if metrics := strings.Join(c.metrics(), "\n"); !strings.Contains(metrics, "renew.duration{outcome=ok}") {
						t.Errorf("the renewals are not among the metrics:\n%s", metrics)
					}
				})
			})
		}
	}
}

func TestReleaseOfAnUnsampledLockStartsNoTrace(t *testing.T) {
	onServerAndQuorum(t, mutex.Options{}, func(t *testing.T, c *clusterRig) {
		c.wantNoErr(c.m.Lock(unsampledContext(t)))
		c.wantNoErr(c.m.Unlock(context.Background()))
		c.wantNoErr(c.m.Lock(unsampledContext(t)))
		c.wantNoErr(c.session.Close(context.Background()))
		c.wantSpans()
	})
}

func TestFailedRenewalsOfAnUnsampledRequestHaveSpans(t *testing.T) {
	runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
		r.wantNoErr(r.m.Lock(unsampledContext(t)))
		var want []string
		for range spanbudget.MaxFailures + 1 { // each renewal has its own span budget
			// Renew successfully first. That postpones the next background renewal until renewals
			// work again.
			r.wantNoErr(r.m.Current().Renew(t.Context()))
			r.server.answerRenewalsWith(errConnReset)
			_ = r.m.Current().Renew(t.Context())
			r.server.answerRenewalsWith(nil)
			time.Sleep(ttl / 2)
			want = append(want, "renew lock ~ : 5ms, !unknown, token 1")
		}
		r.server.answerRenewalsWith(backend.ErrLost)
		time.Sleep(ttl / 2)
		r.wantSpans(append(want, "renew lock ~ : 5ms, !lost, token 1")...)
	})
}

func TestUnsampledRenewalCanceledByUnlockHasNoSpan(t *testing.T) {
	runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
		r.server.OnRenew(func(ctx context.Context, l backend.Lease) error {
			_, err := neverAnswer(ctx, l)
			return err
		})
		r.wantNoErr(r.m.Lock(unsampledContext(t)))
		time.Sleep(3500 * ms)
		r.wantNoErr(r.m.Unlock(unsampledContext(t)))
		r.wantSpans()
	})
}

// lockDroppingSampler is a sampler that ignores whether the parent span was sampled. It samples
// every span, except that lockDroppingSampler(true) drops the "acquire lock" spans.
type lockDroppingSampler bool

func (lockDroppingSampler) Description() string { return "all, or all but Locks" }

func (drop lockDroppingSampler) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	if bool(drop) && p.Name == "acquire lock" {
		return sdktrace.SamplingResult{Decision: sdktrace.Drop}
	}
	return sdktrace.SamplingResult{Decision: sdktrace.RecordAndSample}
}

func TestSamplerDecidesOnRenewals(t *testing.T) {
	for name, c := range map[string]struct {
		sampler lockDroppingSampler
		ctx     func(*testing.T) context.Context
	}{
		"if the Lock has no parent":       {sampler: true, ctx: (*testing.T).Context},
		"if it has overruled the request": {sampler: false, ctx: unsampledContext},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			tel, err := telemetry.New(&telemetry.Options{
				TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSampler(c.sampler), sdktrace.WithSpanProcessor(r.spans)),
			})
			r.wantNoErr(err)
			r.startSession(tel.Middleware(r.server), renewingOptions)
			defer r.session.Close(t.Context())
			r.wantNoErr(r.m.Lock(c.ctx(t)))
			time.Sleep(4 * time.Second)
			if n := len(r.endedSpans()["renew lock"]); n != 1 {
				t.Errorf("%s: got %d spans of renewals, want 1", name, n)
			}
		})
	}
}

// The store is down for most of the TTL, so the renewal succeeds only just in time. Each attempt is
// quick, so the durations look normal. The renew.validity metric must show how little time was
// left.
func TestValidityMetricShowsALateRenewal(t *testing.T) {
	for outage, want := range map[time.Duration][2]float64{0: {0.6, 0.7}, 8 * time.Second: {0, 0.2}} {
		runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
			r.server.answerRenewalsWith(errConnReset)
			r.mustLock()
			time.Sleep(outage)
			r.server.answerRenewalsWith(nil)
			var n int
			var share float64
			for end := time.Now().Add(ttl); n == 0 && time.Now().Before(end); time.Sleep(10 * ms) {
				for _, series := range r.metrics() {
					_, _ = fmt.Sscanf(series, "renew.validity{} %d: %f", &n, &share)
				}
			}
			if n != 1 || share < want[0] || share > want[1] {
				t.Errorf("after an outage of %v: %d renewals with a share of %v, want one within %v", outage, n, share, want)
			}
		})
	}
}

// Failed renewals are tried again, until the hold expires.
func TestFailedRenewalsHaveFailedSpans(t *testing.T) {
	runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
		r.server.answerRenewalsWith(errConnReset)
		r.mustLock()
		time.Sleep(3500 * ms) // the first renewal is due between 2.9 and 3.3 s
		all := r.endedSpans()["renew lock"]
		if len(all) == 0 {
			t.Fatal("no renewal")
		}
		for _, s := range all {
			if got := r.describeSpan(s, r.spanNames()); got != "renew lock ~ acquire lock: 5ms, !unknown, token 1" {
				t.Errorf("got %s", got)
			}
		}
		r.server.answerRenewalsWith(nil)
		time.Sleep(time.Second)
		last := r.endedSpans()["renew lock"]
		if got := r.describeSpan(last[len(last)-1], r.spanNames()); got != "renew lock ~ acquire lock: 5ms, ok, token 1" {
			t.Errorf("got %s", got)
		}
		if r.m.Current().Err() != nil {
			t.Error(r.m.Current().Err())
		}
	})
}

// A renewal that times out must have the outcome "unknown", not "deadline", since the caller did
// not set that time-out.
func TestUnansweredRenewalHasAnUnknownOutcome(t *testing.T) {
	runWithRig(t, renewingOptions, func(t *testing.T, r *testRig) {
		r.server.OnRenew(func(ctx context.Context, l backend.Lease) error {
			_, err := neverAnswer(ctx, l)
			return err
		})
		r.mustLock()
		time.Sleep(8 * time.Second)
		closed := time.Now()
		r.session.Close(t.Context())
		all := r.endedSpans()["renew lock"]
		if len(all) == 0 {
			t.Error("no renewal")
		}
		for _, s := range all {
			// Close cancels the last renewal, which is not a failure.
			failed := s.EndTime().Before(closed)
			want := ", canceled, token 1"
			if failed {
				want = ", !unknown, token 1, cause unavailable"
			}
			if got := r.describeSpan(s, r.spanNames()); !strings.HasSuffix(got, want) || (s.Status().Description != "") != failed {
				t.Errorf("got %s: %v", got, s.Status())
			}
		}
		for _, m := range r.metrics() {
			expected := strings.Contains(m, "{outcome=unknown,error.type=unknown}") || strings.Contains(m, "{outcome=canceled} 1:")
			if strings.HasPrefix(m, "renew") && !expected {
				t.Errorf("got %s", m)
			}
		}
	})
}

// Each way to lose a hold is counted once, at the moment of the loss.
func TestEachKindOfLossIsCountedOnce(t *testing.T) {
	for reason, tc := range map[mutex.Reason]struct {
		options *mutex.Options
		end     func(t *testing.T, r *testRig)
		spans   []string
		metrics []string
	}{
		mutex.Expired: {
			end: func(t *testing.T, r *testRig) { time.Sleep(ttl) },
			// Unlock releases the lease in the background, in case the store still has it.
			spans:   []string{"release attempt: 0s, !lost, token 1", "hold lock < acquire lock: 9.897s, !lost, token 1, reason expired"},
			metrics: []string{`hold.duration{reason=expired} 1: 9.897s`},
		},
		mutex.MaxHold: {
			options: &mutex.Options{TTL: ttl, MaxHold: 11 * time.Second, RenewEvery: 5 * time.Second},
			end:     func(t *testing.T, r *testRig) { time.Sleep(12 * time.Second) },
			spans: []string{"renew lock ~ acquire lock: 0s, ok, token 1", "release attempt: 0s, ok, token 1",
				"hold lock < acquire lock: 10.999s, !lost, token 1, reason max_hold"},
			metrics: []string{`hold.duration{reason=max_hold} 1: 10.999s`, `renew.duration{outcome=ok} 1: 0s`, `renew.validity{} 1: 0.5`},
		},
		mutex.Taken: {
			options: &mutex.Options{TTL: ttl, RenewEvery: 3 * time.Second},
			end: func(t *testing.T, r *testRig) {
				time.Sleep(time.Second)
				r.server.stealKey(t)
				time.Sleep(5 * time.Second)
			},
		},
		mutex.Closed: {
			end: func(t *testing.T, r *testRig) {
				time.Sleep(3 * time.Second)
				if err := r.session.Close(t.Context()); err != nil {
					t.Error(err)
				}
			},
			spans:   []string{"release lock ~ acquire lock: 0s, ok, token 1", "hold lock < acquire lock: 3s, !lost, token 1, reason closed"},
			metrics: []string{`hold.duration{reason=closed} 1: 3s`, `release.duration{outcome=ok} 1: 0s`},
		},
	} {
		t.Run(string(reason), func(t *testing.T) {
			runWithRig(t, tc.options, func(t *testing.T, r *testRig) {
				r.mustLock()
				h := r.m.Current()
				tc.end(t, r)
				if err := h.Unlock(t.Context()); !errors.Is(err, mutex.ErrLost) {
					t.Errorf("unlock: %v", err)
				}
				if reason == mutex.Taken {
					r.wantTakenLossRecorded()
					return
				}
				r.wantSpans(withAcquireSpans(tc.spans...)...)
				r.wantMetrics(withAcquireMetrics(append(tc.metrics, `held{} 0`, `lost{reason=`+string(reason)+`} 1`)...)...)
			})
		})
	}
}

// wantTakenLossRecorded checks the spans and metrics of a lock that another owner has taken. It
// reads the expected durations from the spans, since the renewal that finds the loss runs at a
// random time.
func (r *testRig) wantTakenLossRecorded() {
	r.t.Helper()
	renewed := r.endedSpans()["renew lock"]
	if len(renewed) != 1 {
		r.t.Fatalf("%d renewals, want 1", len(renewed))
	}
	took := renewed[0].EndTime().Sub(renewed[0].StartTime())
	held := renewed[0].EndTime().Sub(r.endedSpans()["acquire lock"][0].EndTime())
	r.wantSpans(withAcquireSpans("renew lock ~ acquire lock: "+took.String()+", !lost, token 1",
		"hold lock < acquire lock: "+held.String()+", !lost, token 1, reason taken")...)
	r.wantMetrics(withAcquireMetrics(`held{} 0`, `lost{reason=taken} 1`, `failures{cause=other,operation=renew} 1`,
		formatSingleSample(`hold.duration{reason=taken}`, held), formatSingleSample(`renew.duration{outcome=lost,error.type=lost}`, took))...)
}

func TestUnlockOfATakenLockCountsAsALoss(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.mustLock()
		time.Sleep(time.Second)
		r.server.stealKey(t)
		if err := r.m.Unlock(t.Context()); !errors.Is(err, mutex.ErrLost) {
			t.Error(err)
		}
		r.wantSpans(withAcquireSpans("release lock ~ acquire lock: 0s, !lost, token 1", "hold lock < acquire lock: 1s, !lost, token 1, reason taken")...)
		r.wantMetrics(withAcquireMetrics(`held{} 0`, `hold.duration{reason=taken} 1: 1s`, `lost{reason=taken} 1`,
			`release.duration{outcome=lost,error.type=lost} 1: 0s`, `failures{cause=other,operation=release} 1`)...)
	})
}

// An Unlock whose outcome is unknown ends the hold, and can be repeated. The metrics must then
// count two releases, but only one hold.
func TestRepeatedUnlockCountsTwoReleasesAndOneHold(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.mustLock()
		time.Sleep(time.Second)
		r.server.OnRelease(func(context.Context, backend.Lease) error {
			time.Sleep(5 * ms)
			return errConnReset
		})
		if err := r.m.Unlock(t.Context()); !errors.Is(err, errConnReset) {
			t.Error(err)
		}
		r.server.OnRelease(nil)
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantSpans(withAcquireSpans(
			"hold lock < acquire lock: 1.005s, ok, token 1, reason unlocked",
			"release lock ~ acquire lock: 5ms, !unknown, token 1",
			"release lock ~ acquire lock: 0s, ok, token 1")...)
		r.wantMetrics(withAcquireMetrics(`held{} 0`, `hold.duration{reason=unlocked} 1: 1s`, `failures{cause=other,operation=release} 1`,
			`release.duration{outcome=unknown,error.type=unknown} 1: 0.005s`, `release.duration{outcome=ok} 1: 0s`)...)
	})
}

// A release belongs to the trace of its caller.
func TestReleaseSpanBelongsToTheCallersTrace(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.mustLock()
		ctx, parent := r.tracer().Start(t.Context(), "caller")
		if err := r.m.Unlock(ctx); err != nil {
			t.Error(err)
		}
		parent.End()
		if got := r.describeSpan(r.endedSpans()["release lock"][0], r.spanNames()); got != "release lock < caller ~ acquire lock: 0s, ok, token 1" {
			t.Errorf("got %s", got)
		}
	})
}
