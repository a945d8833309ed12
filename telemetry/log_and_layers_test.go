package telemetry_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// logBuffer collects log lines, without their times.
type logBuffer struct{ bytes.Buffer }

func (r *logBuffer) logger(at slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(&r.Buffer, &slog.HandlerOptions{Level: at, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		a.Value = slog.StringValue(strings.ReplaceAll(a.Value.String(), "distmutex: ", ""))
		return a
	}}))
}

func (r *logBuffer) wantLines(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	got := strings.Split(strings.TrimSuffix(r.String(), "\n"), "\n")
	if !slices.Equal(got, want) {
		t.Errorf("log:\n got %s\nwant %s", strings.Join(got, "\n     "), strings.Join(want, "\n     "))
	}
}

func TestLogRecordsEachStepOfAHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, log := newRig(t, nil), &logBuffer{}
		r.startSession(telemetry.Log(log.logger(slog.LevelDebug))(r.server), &mutex.Options{TTL: ttl, MaxHold: 11 * time.Second, RenewEvery: 5 * time.Second})
		r.holdElsewhere(2 * time.Second)
		r.mustLock()
		wantErr(t, r.m.TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(6 * time.Second)
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		log.wantLines(t,
			`level=DEBUG msg="lock acquired" key=k duration=2s token=2 outcome=ok`,
			`level=DEBUG msg="lock not acquired" key=k duration=0s outcome=held error="lock \"k\": held by another"`,
			`level=DEBUG msg="lock renewed" key=k duration=0s token=2 outcome=ok`,
			`level=DEBUG msg="lock released" key=k duration=0s token=2 outcome=ok`,
			`level=DEBUG msg="hold ended" key=k duration=6s token=2 reason=unlocked`)
		r.wantNoOwnerIn(log.String())
	})
}

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Only the loss of a lock, or a failure that may lead to a loss, is logged above the Info level.
func TestLogReportsLossesAboveInfo(t *testing.T) {
	for name, tc := range map[string]struct {
		options *mutex.Options
		run     func(t *testing.T, r *testRig)
		want    []string
	}{
		"expired": {run: func(t *testing.T, r *testRig) { time.Sleep(ttl) },
			want: []string{`level=ERROR msg="lock lost" key=k duration=9.897s token=1 reason=expired error="lost \"k\": expired"`}},
		"closed": {run: func(t *testing.T, r *testRig) { r.session.Close(t.Context()) },
			want: []string{`level=WARN msg="lock lost" key=k duration=0s token=1 reason=closed error="lost \"k\": closed"`}},
		"held too long": {
			options: &mutex.Options{TTL: ttl, MaxHold: 11 * time.Second, RenewEvery: 5 * time.Second},
			run:     func(t *testing.T, r *testRig) { time.Sleep(12 * time.Second) },
			want:    []string{`level=WARN msg="lock lost" key=k duration=10.999s token=1 reason=max_hold error="lost \"k\": max_hold: held for all that MaxHold allows"`}},
		"taken": {
			run: func(t *testing.T, r *testRig) {
				r.server.stealKey(t)
				r.m.Unlock(t.Context())
			},
			want: []string{`level=ERROR msg="lock lost" key=k duration=0s token=1 reason=taken error="lost \"k\": lease lost"`}},
		"not renewed": {
			options: &mutex.Options{TTL: ttl, MaxHold: time.Minute},
			run: func(t *testing.T, r *testRig) {
				r.server.OnRenew(func(context.Context, backend.Lease) error {
					r.server.OnRenew(nil)
					return errConnReset
				})
				time.Sleep(5 * time.Second)
				r.m.Unlock(t.Context())
			},
			want: []string{`level=WARN msg="lock not renewed" key=k duration=0s token=1 outcome=unknown error="renew \"k\": connection reset"`}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, log := newRig(t, nil), &logBuffer{}
				r.startSession(telemetry.Log(log.logger(slog.LevelInfo))(r.server), tc.options)
				r.mustLock()
				tc.run(t, r)
				log.wantLines(t, tc.want...)
				r.wantNoOwnerIn(log.String())
			})
		})
	}
}

func TestLogWarnsOfTheFirstFailedRenewalSinceTheLastSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, log := newRig(t, nil), &logBuffer{}
		r.startSession(telemetry.Log(log.logger(slog.LevelDebug))(r.server), &mutex.Options{TTL: ttl})
		refuse := func(context.Context, backend.Lease) error { return errConnReset }
		r.mustLock()
		r.server.OnRenew(refuse)
		for range 3 {
			wantErr(t, r.m.Current().Renew(t.Context()), errConnReset)
		}
		r.server.OnRenew(nil)
		wantErr(t, r.m.Current().Renew(t.Context()), nil)
		r.server.OnRenew(refuse)
		time.Sleep(ttl)
		wantErr(t, r.m.Unlock(t.Context()), mutex.ErrLost)
		synctest.Wait()

		count := func(line string) int { return strings.Count(log.String(), line) }
		warnings, details := count(`WARN msg="lock not renewed"`), count(`DEBUG msg="lock not renewed"`)
		if warnings != 2 || details < 5 || count(`ERROR msg="lock lost"`) != 1 {
			t.Errorf("want a warning for each of two series of failures, the other failures as debug records, and the loss; got\n%s", log)
		}
	})
}

func TestLogWarnsOfAFailedRenewalAfterACancelledOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, log := newRig(t, nil), &logBuffer{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		faults := backend.NewLayer(backend.Hooks{Around: func(callCtx context.Context, c backend.Call) (backend.Reply, error) {
			switch c.Op {
			case backend.OpPark:
				cancel()
				return backend.Reply{}, ctx.Err()
			case backend.OpRenew:
				return backend.Reply{}, errConnReset
			}
			return c.Next(callCtx)
		}})
		r.startSession(backend.Wrap(memory.New(nil), telemetry.Log(log.logger(slog.LevelWarn)), faults), &mutex.Options{TTL: ttl})
		r.mustLock()
		_, _, err := r.m.Current().Export(ctx, ttl)
		wantErr(t, err, context.Canceled)
		wantErr(t, r.m.Current().Renew(t.Context()), errConnReset)
		if strings.Count(log.String(), `WARN msg="lock not renewed"`) != 1 {
			t.Errorf("want one warning; got\n%s", log)
		}
	})
}

// A session sends events only to the outermost observer. That observer must forward them to the
// next, even if a layer that is not an observer lies between them.
func TestStackedObserversBothGetEvents(t *testing.T) {
	paced := retry.Middleware(retry.Constant(ms))
	for name, layers := range map[string]func(tel *telemetry.Instrumentation, log *slog.Logger) []backend.Middleware{
		"log outermost": func(tel *telemetry.Instrumentation, log *slog.Logger) []backend.Middleware {
			return []backend.Middleware{telemetry.Log(log), paced, tel.Middleware}
		},
		"log innermost": func(tel *telemetry.Instrumentation, log *slog.Logger) []backend.Middleware {
			return []backend.Middleware{tel.Middleware, paced, telemetry.Log(log)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, log := newRig(t, nil), &logBuffer{}
				r.startSession(backend.Wrap(r.server, layers(r.tel, log.logger(slog.LevelDebug))...), nil)
				r.mustLock()
				time.Sleep(3 * time.Second)
				if err := r.m.Unlock(t.Context()); err != nil {
					t.Error(err)
				}
				r.wantSpans(withAcquireSpans("release lock ~ acquire lock: 0s, ok, token 1", "hold lock < acquire lock: 3s, ok, token 1, reason unlocked")...)
				r.wantMetrics(withAcquireMetrics(`held{} 0`, `hold.duration{reason=unlocked} 1: 3s`, `release.duration{outcome=ok} 1: 0s`)...)
				log.wantLines(t,
					`level=DEBUG msg="lock acquired" key=k duration=0s token=1 outcome=ok`,
					`level=DEBUG msg="lock released" key=k duration=0s token=1 outcome=ok`,
					`level=DEBUG msg="hold ended" key=k duration=3s token=1 reason=unlocked`)
			})
		})
	}
}

// Two instrumentations, for example with different providers, don't mistake each other's operations
// for their own.
func TestStackedInstrumentationsMeasureIndependently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer, inner := newRig(t, nil), newRig(t, nil)
		outer.startSession(backend.Wrap(outer.server, outer.tel.Middleware, inner.tel.Middleware), nil)
		outer.mustLock()
		if err := outer.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		metrics := withAcquireMetrics(`held{} 0`, `hold.duration{reason=unlocked} 1: 0s`, `release.duration{outcome=ok} 1: 0s`)
		outer.wantMetrics(metrics...)
		inner.wantMetrics(metrics...)
		for _, r := range []*testRig{outer, inner} {
			if got := r.endedSpans(); len(r.spans.Ended()) != 4 || len(got["acquire lock"]) != 1 || len(got["acquire attempt"]) != 1 || len(got["release lock"]) != 1 {
				t.Errorf("got %v", got)
			}
		}
	})
}

// A layer above the retry layer sees a call once. A layer below it sees each repetition.
func TestLayerBelowRetrySeesEachAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.server.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			r.server.OnAcquire(nil)
			return backend.Lease{}, errConnReset
		})
		r.startSession(backend.Wrap(r.server, retry.Middleware(retry.Constant(ms)), r.tel.Middleware), nil)
		r.mustLock()
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, !unknown",
			"acquire attempt < acquire lock: 0s, ok, token 1",
			"acquire lock: 1ms, ok, token 1, attempts 2")
		r.wantNoOwnerExported()
	})
}

// withoutWaiter hides the optional interfaces of a backend.
type withoutWaiter struct{ backend.Backend }

func TestLayersOfferWaitOnlyIfTheBackendDoes(t *testing.T) {
	tel, err := telemetry.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, layer := range map[string]backend.Middleware{"otel": tel.Middleware, "log": telemetry.Log(nil)} {
		b := memory.New(nil)
		if _, ok := backend.As[backend.Waiter](layer(b)); !ok {
			t.Errorf("%s: hides the Waiter", name)
		}
		if _, ok := backend.As[backend.Waiter](layer(withoutWaiter{b})); ok {
			t.Errorf("%s: made up a Waiter", name)
		}
		if _, ok := backend.As[mutex.Observer](layer(withoutWaiter{b})); !ok {
			t.Errorf("%s: is no Observer", name)
		}
		if got, ok := backend.As[*memory.Backend](layer(b)); !ok || got != b {
			t.Errorf("%s: can't be unwrapped", name)
		}
	}
}
