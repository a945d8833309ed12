package telemetry_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

var errConnReset = errors.New("connection reset")

// A Lock and an Unlock without contention must record all of their spans and metrics, and no
// failure.
func TestUncontendedLockRecordsSpansAndMetrics(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.mustLock()
		time.Sleep(3 * time.Second)
		r.wantMetrics(`acquire.duration{outcome=ok} 1: 0s`, `acquire.attempts{outcome=ok} 1: 1`, `waiting{} 0`, `held{} 1`)
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, ok, token 1",
			"acquire lock: 0s, ok, token 1, attempts 1",
			"hold lock < acquire lock: 3s, ok, token 1, reason unlocked",
			"release lock ~ acquire lock: 0s, ok, token 1")
		r.wantMetrics(`acquire.duration{outcome=ok} 1: 0s`, `acquire.attempts{outcome=ok} 1: 1`, `waiting{} 0`, `held{} 0`,
			`hold.duration{reason=unlocked} 1: 3s`, `release.duration{outcome=ok} 1: 0s`)
	})
}

func TestLockThatWaitsHasAWaitSpan(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.holdElsewhere(2 * time.Second)
		go func() {
			time.Sleep(time.Second)
			r.wantMetrics(`waiting{} 1`)
		}()
		r.mustLock()
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, held, holder.token 1",
			"wait < acquire lock: 2s, ok, token 2",
			"acquire lock: 2s, ok, token 2, attempts 2, holder.token 1")
		r.wantMetrics(`acquire.duration{outcome=ok} 1: 2s`, `acquire.attempts{outcome=ok} 1: 2`, `waiting{} 0`, `held{} 1`)
	})
}

// If Wait returns without a grant, the Wait and the Acquire that follows it must count as one
// attempt.
func TestHintAndItsAcquireCountAsOneAttempt(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.server.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) {
			time.Sleep(time.Second)
			return backend.Lease{}, nil
		})
		r.holdElsewhere(time.Second)
		r.mustLock()
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, held, holder.token 1",
			"wait < acquire lock: 1s, hint",
			"acquire attempt < acquire lock: 0s, ok, token 2",
			"acquire lock: 1s, ok, token 2, attempts 2, holder.token 1")
		r.wantMetrics(`acquire.duration{outcome=ok} 1: 1s`, `acquire.attempts{outcome=ok} 1: 2`, `waiting{} 0`, `held{} 1`)
	})
}

func TestRefusedTryLockIsNotAFailure(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.holdElsewhere(time.Hour)
		if err := r.m.TryLock(t.Context()); !errors.Is(err, mutex.ErrHeld) {
			t.Error(err)
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, held, holder.token 1",
			"acquire lock: 0s, held, attempts 1, try true")
		r.wantMetrics(`acquire.duration{outcome=held} 1: 0s`, `acquire.attempts{outcome=held} 1: 1`)
	})
}

func TestTryLockRefusedInTheSameSessionCountsNoAttempt(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.mustLock()
		if err := r.m.TryLock(t.Context()); !errors.Is(err, mutex.ErrHeld) {
			t.Error(err)
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, ok, token 1",
			"acquire lock: 0s, ok, token 1, attempts 1",
			"acquire lock ~ acquire lock: 0s, held, attempts 0, try true")
		r.wantMetrics(`acquire.duration{outcome=ok} 1: 0s`, `acquire.attempts{outcome=ok} 1: 1`, `waiting{} 0`, `held{} 1`,
			`acquire.duration{outcome=held} 1: 0s`, `acquire.attempts{outcome=held} 1: 0`)
	})
}

// A Lock that gives up on a held lock is not a failure.
func TestLockThatGivesUpWaitingHasNoFailedSpan(t *testing.T) {
	for outcome, end := range map[string]func(r *testRig, ctx context.Context) context.Context{
		"deadline": func(r *testRig, ctx context.Context) context.Context {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			r.t.Cleanup(cancel)
			return ctx
		},
		"canceled": func(r *testRig, ctx context.Context) context.Context {
			ctx, cancel := context.WithCancel(ctx)
			time.AfterFunc(5*time.Second, cancel)
			return ctx
		},
		"closed": func(r *testRig, ctx context.Context) context.Context {
			time.AfterFunc(5*time.Second, func() { r.session.Close(context.Background()) })
			return ctx
		},
	} {
		t.Run(outcome, func(t *testing.T) {
			runWithRig(t, nil, func(t *testing.T, r *testRig) {
				r.holdElsewhere(time.Hour)
				if err := r.m.Lock(end(r, t.Context())); !errors.Is(err, mutex.ErrHeld) {
					t.Error(err)
				}
				waited := outcome
				cause := ", cause blocked"
				label := "cause=blocked,"
				metrics := []string{`failures{cause=blocked,operation=acquire} 1`, `stall.duration{} 1: 0s`}
				if outcome == "closed" {
					waited = "canceled" // the session cancels the wait
					cause = ""
					label = ""
					metrics = nil
				}
				r.wantSpans(
					"acquire attempt < acquire lock: 0s, held, holder.token 1",
					"wait < acquire lock: 5s, "+waited,
					"acquire lock: 5s, "+outcome+", attempts 1, holder.token 1"+cause,
					"release attempt < acquire lock: 0s, ok")
				r.wantMetrics(append(metrics, `acquire.duration{`+label+`outcome=`+outcome+`} 1: 5s`, `acquire.attempts{outcome=`+outcome+`} 1: 1`, `waiting{} 0`)...)
			})
		})
	}
}

// neverAnswer blocks until ctx ends.
func neverAnswer(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
	<-ctx.Done()
	return backend.Lease{}, ctx.Err()
}

func TestFailedLockRecordsItsErrorType(t *testing.T) {
	fails := func(err error) func(context.Context, backend.Lease) (backend.Lease, error) {
		return func(context.Context, backend.Lease) (backend.Lease, error) {
			time.Sleep(5 * time.Second)
			return backend.Lease{}, err
		}
	}
	for outcome, acquire := range map[string]func(context.Context, backend.Lease) (backend.Lease, error){
		"deadline":    neverAnswer,
		"unknown":     fails(errConnReset),
		"unreachable": fails(&backend.QuorumError{Nodes: []error{errConnReset, backend.ErrHeld}}),
		"invalid":     fails(&backend.InvalidError{Field: "TTL", Reason: "is too long"}),
	} {
		t.Run(outcome, func(t *testing.T) {
			runWithRig(t, nil, func(t *testing.T, r *testRig) {
				r.server.OnAcquire(acquire)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				if outcome != "deadline" {
					ctx = t.Context()
				}
				if err := r.m.Lock(ctx); err == nil || errors.Is(err, mutex.ErrHeld) {
					t.Error(err)
				}
				spans := []string{
					"acquire attempt < acquire lock: 5s, !" + outcome,
					"acquire lock: 5s, !" + outcome + ", attempts 1",
					"release attempt < acquire lock: 0s, ok"}
				if outcome == "invalid" {
					spans = spans[:2] // nothing was sent
				}
				cause, label := "other", ""
				if outcome == "deadline" {
					cause = "unavailable"
					label = "cause=unavailable,"
					spans[1] += ", cause unavailable"
				}
				r.wantSpans(spans...)
				as := `outcome=` + outcome + `,error.type=` + outcome + `}`
				r.wantMetrics(`acquire.duration{`+label+as+` 1: 5s`, `acquire.attempts{`+as+` 1: 1`, `waiting{} 0`, `failures{cause=`+cause+`,operation=acquire} 1`)
			})
		})
	}
}

func TestLockWithACanceledContextCountsNoAttempt(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := r.m.Lock(ctx); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		r.wantSpans("acquire lock: 0s, !canceled, attempts 0")
		r.wantMetrics(`acquire.duration{outcome=canceled,error.type=canceled} 1: 0s`,
			`acquire.attempts{outcome=canceled,error.type=canceled} 1: 0`, `waiting{} 0`)
	})
}

// The store is not asked, so the call must have no error.type, by which an alert blames the store.
func TestLockAfterItsDeadlineIsNotAFailure(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		ctx, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if err := r.m.Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		r.wantSpans("acquire lock: 0s, deadline, attempts 0")
		r.wantMetrics(`acquire.duration{outcome=deadline} 1: 0s`, `acquire.attempts{outcome=deadline} 1: 0`, `waiting{} 0`)
	})
}

func TestLockGrantedTooLateHasTheOutcomeLate(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		// Allow only one attempt.
		r.startSession(r.tel.Middleware(r.server), &mutex.Options{Patience: -1})
		r.server.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := r.server.Inner.Acquire(ctx, want)
			time.Sleep(ttl)
			return got, err
		})
		if err := r.m.Lock(t.Context()); err == nil {
			t.Error("locked")
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 10s, ok, token 1",
			"acquire lock: 10s, !late, attempts 1",
			"release attempt < acquire lock: 0s, !lost, token 1")
		r.wantMetrics(`acquire.duration{outcome=late,error.type=late} 1: 10s`,
			`acquire.attempts{outcome=late,error.type=late} 1: 1`, `failures{cause=other,operation=acquire} 1`, `waiting{} 0`)
	})
}

// The session closes while a grant is in flight, and then releases the grant. The metrics must
// count neither a hold nor a loss.
func TestGrantToAClosedSessionCountsNoHold(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.server.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := r.server.Inner.Acquire(ctx, want)
			go r.session.Close(context.Background())
			time.Sleep(ms)
			return got, err
		})
		if err := r.m.Lock(t.Context()); !errors.Is(err, mutex.ErrClosed) {
			t.Error(err)
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 1ms, ok, token 1",
			"acquire lock: 1ms, !closed, attempts 1",
			"release attempt < acquire lock: 0s, ok, token 1")
		r.wantMetrics(`acquire.duration{outcome=closed,error.type=closed} 1: 0.001s`, `acquire.attempts{outcome=closed,error.type=closed} 1: 1`,
			`failures{cause=other,operation=acquire} 1`, `waiting{} 0`)
	})
}
