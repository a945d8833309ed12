package acquire_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

func TestRefusalIsFollowedByAWaitWithANewOwner(t *testing.T) {
	withRig(t, func(r *rig) {
		r.rivalHolds(time.Second)
		r.server.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) {
			time.Sleep(600 * time.Millisecond)
			return backend.Lease{Ticket: "7"}, nil
		})
		r.wantErr(r.lock(), nil)
		r.wantCalls("acquire A, wait B, acquire B, wait C, acquire C")
		for _, c := range r.server.Calls()[2:] {
			if c.Lease.Ticket != "7" {
				r.Errorf("%s has the ticket %q, want that of the first hint", c.Verb, c.Lease.Ticket)
			}
		}
	})
}

func TestCallPollsIfWaitFails(t *testing.T) {
	withRig(t, func(r *rig) {
		r.rivalHolds(1500 * time.Millisecond)
		r.server.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errDown })
		r.wantErr(r.lock(), nil)
		r.wantElapsed(2 * time.Second)
	})
}

func TestCallerThatGivesUpLeavesTheQueue(t *testing.T) {
	withRig(t, func(r *rig) {
		r.rivalHolds(ttl)
		ctx, cancel := context.WithTimeout(r.Context(), 100*time.Millisecond)
		defer cancel()
		r.wantErr(r.run(ctx, acquire.ForHolder), context.DeadlineExceeded)
		r.wantCalls("acquire A, wait B, release B")
		if !r.findings.Contended || r.findings.GaveUp != nil {
			r.Errorf("found %+v, want only contention", r.findings)
		}
	})
}

func TestAcquireWithALostReplyIsResentOrReleased(t *testing.T) {
	for noticedAfter, want := range map[time.Duration]string{
		time.Second:     "acquire A, acquire A",
		9 * time.Second: "acquire A, release A, acquire B", // too little of the term is left
		3 * ttl:         "acquire A, release A, acquire B", // the request may have arrived late
	} {
		t.Run(noticedAfter.String(), func(t *testing.T) {
			withRig(t, func(r *rig) {
				r.server.OnReply(func(context.Context, backendtest.Call) error {
					r.server.OnReply(nil)
					time.Sleep(noticedAfter)
					return errDown
				})
				r.wantErr(r.lock(), nil)
				r.wantCalls(want)
				second := r.server.Calls()[1]
				if !second.Lease.Start.Equal(r.began) {
					r.Errorf("the Start of owner A has moved to %v", second.Lease.Start)
				}
			})
		})
	}
}

func TestFailedCallReleasesOnlyPossibleGrants(t *testing.T) {
	for name, c := range map[string]struct {
		waits  acquire.WaitFor
		answer error
		want   string
	}{
		"held":          {acquire.ForServer, backend.ErrHeld, "acquire A"},
		"split votes":   {acquire.ForNothing, errors.Join(backend.ErrHeld, backend.ErrSplit), "acquire A, acquire B, acquire C, acquire D, acquire E"},
		"no answer":     {acquire.ForNothing, errDown, "acquire A, acquire A, acquire A, release A"},
		"never sent":    {acquire.ForNothing, &backend.Error{Err: errDown, Unsent: true}, "acquire A, acquire A, acquire A"},
		"not temporary": {acquire.ForHolder, errors.New("a bug"), "acquire A, release A"},
		"bad input":     {acquire.ForHolder, &backend.InvalidError{Field: "Key"}, "acquire A"},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				r.server.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, c.answer })
				r.wantErr(r.run(r.Context(), c.waits), c.answer)
				r.wantCalls(c.want)
			})
		})
	}
}

func TestLateGrantIsRetriedOnce(t *testing.T) {
	withRig(t, func(r *rig) {
		r.beginErrs = []error{fail.ErrLate, fail.ErrLate}
		r.wantErr(r.lock(), fail.ErrLate)
		r.wantCalls("acquire A, release A, acquire B, release B")
	})
}

func TestInheritedLeaseIsReusedOrReleased(t *testing.T) {
	for name, c := range map[string]struct {
		reject error
		want   string // the calls that follow the last holder's Acquire
	}{
		"is taken over":   {nil, ""},
		"needs tokens":    {lease.ErrNoToken, ", acquire A"},
		"is not suitable": {fail.ErrLate, ", release A, acquire B"},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				r.wantErr(r.lock(), nil)
				r.inherited.Lease = r.got
				r.beginErrs = []error{c.reject}
				r.wantErr(r.lock(), nil)
				r.wantCalls("acquire A" + c.want)
			})
		})
	}
}

func TestYieldDelaysTheFirstAttempt(t *testing.T) {
	withRig(t, func(r *rig) {
		r.inherited.Yield = true
		r.wantErr(r.lock(), nil)
		r.wantElapsed(time.Millisecond)
	})
}

func TestGrantIsReleasedIfTheCallerCannotUseItYet(t *testing.T) {
	withRig(t, func(r *rig) {
		gone := make(chan struct{})
		r.obstacles = []<-chan struct{}{gone, gone}
		result := make(chan error)
		go func() { result <- r.lock() }()
		r.wantCalls("acquire A, release A")
		close(gone)
		r.wantErr(<-result, nil)
		r.wantCalls("acquire A, release A, acquire B")
	})
}

func TestPatienceCountsFromTheBeginningOfTheOutage(t *testing.T) {
	withRig(t, func(r *rig) {
		r.server.OnRequest(failingLink(errDown))
		for range 2 { // the second caller does not wait again
			r.wantErr(r.lock(), errDown)
			r.wantErr(r.findings.GaveUp, errDown)
			r.wantElapsed(patience)
		}
		r.wantErr(r.outage.Failure(), errDown)

		r.server.OnRequest(nil)
		r.wantErr(r.lock(), nil)
		r.wantErr(r.outage.Failure(), nil)
	})
}

func TestDeadlineReplacesPatience(t *testing.T) {
	withRig(t, func(r *rig) {
		r.server.OnRequest(failingLink(errDown))
		ctx, cancel := context.WithTimeout(r.Context(), 2*patience)
		defer cancel()
		r.wantErr(r.run(ctx, acquire.ForHolder), errDown)
		r.wantErr(r.findings.GaveUp, nil)
		r.wantElapsed(2 * patience)
	})
}

func TestCallToASilentServerTimesOutAfterPatience(t *testing.T) {
	withRig(t, func(r *rig) {
		r.server.OnRequest(func(ctx context.Context, _ backendtest.Call) error {
			<-ctx.Done()
			return ctx.Err()
		})
		err := r.lock()
		r.wantErr(err, backend.ErrUnavailable)
		r.wantElapsed(patience)
		if errors.Is(err, context.Canceled) {
			r.Errorf("%v looks like the end of the caller's context", err)
		}
	})
}
