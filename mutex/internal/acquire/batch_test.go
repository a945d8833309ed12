package acquire_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// fixedBatcher gives each lease of a batch the same answer, and does not store a grant.
type fixedBatcher struct {
	backend.Backend
	backend.Batcher // nil, since no test calls Probe
	answer          error
}

func (b *fixedBatcher) Batches(self backend.Backend) bool { return self == b }

func (b *fixedBatcher) AcquireBatch(_ context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if b.answer == errors.ErrUnsupported {
		return nil, b.answer
	}
	return slices.Repeat([]backend.Result{{Lease: wants[0], Err: b.answer}}, len(wants)), nil
}

// sendBatch sends a batch of two keys to a backend that replies with answer. It returns the attempt
// for the key "k".
func (r *rig) sendBatch(answer error) *acquire.Attempt {
	cfg := r.cfg
	cfg.Stack = backend.Resolve(&fixedBatcher{Backend: cfg.Backend, answer: answer})
	batch, policy := acquire.NewClient(cfg).NewBatch(), &lease.Policy{TTL: ttl}
	attempt := batch.Add("k", new(fail.LastRequest), policy)
	batch.Add("other", new(fail.LastRequest), policy)
	ctx := lazy.WithCancel(r.Context())
	defer ctx.Cancel(nil)
	batch.Send(r.Context(), ctx)
	return attempt
}

// Each test case lists the backend calls that must follow the batch's answer. There are two lists:
// one for an attempt that Run continues, and one for an attempt that is abandoned.
func TestBatchAnswerDecidesTheNextCalls(t *testing.T) {
	for name, c := range map[string]struct {
		answer, wantErr      error
		continued, abandoned string
	}{
		"granted":    {nil, nil, "", "release A"},
		"refused":    {backend.ErrHeld, backend.ErrHeld, "", ""},
		"lost":       {errDown, nil, "acquire A", "release A"},
		"postponed":  {backend.ErrPostponed, nil, "acquire A", "release A"},
		"never sent": {&backend.Error{Err: errDown, Unsent: true}, nil, "acquire A", ""},
		"declined":   {errors.ErrUnsupported, nil, "acquire A", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				r.inherited.Attempt = r.sendBatch(c.answer)
				r.wantErr(r.run(r.Context(), acquire.ForServer), c.wantErr)
				r.wantCalls(c.continued)
			})
			withRig(t, func(r *rig) {
				r.sendBatch(c.answer).Abandon(r.Context())
				r.wantCalls(c.abandoned)
			})
		})
	}
}

func TestRetryAfterALostBatchReplyKeepsTheStartTime(t *testing.T) {
	withRig(t, func(r *rig) {
		r.inherited.Attempt = r.sendBatch(errDown)
		time.Sleep(time.Second)
		r.wantErr(r.run(r.Context(), acquire.ForServer), nil)
		if start := r.server.Calls()[0].Lease.Start; !start.Equal(r.began) {
			r.Errorf("the Start has moved to %v", start)
		}
	})
}
