package fail

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// BackOff describes the pauses after failures. Their limit doubles from First up to Longest.
//
// It works like retry.FullJitter, but has no state, and uses the owner of the attempt as its random
// seed (package jitter), so that a simulation can replay a run.
type BackOff struct{ First, Longest time.Duration }

// Limit returns the longest pause after the nth failure, counted from 1.
func (b BackOff) Limit(n int) time.Duration {
	doublings := min(n-1, 10) // more could overflow
	return min(b.First<<doublings, b.Longest)
}

// Pause returns a random pause after the nth failure.
func (b BackOff) Pause(owner string, n int) time.Duration { return jitter.Of(owner, n, b.Limit(n)) }

// SplitBackOff returns the back-off for callers that tried at the same time, and each got only a
// part of what it needs, such as some nodes of a quorum. The pauses are proportional to took, the
// duration of the attempt. took is capped at 50 ms: a longer attempt has waited for an unresponsive
// node, and does not show how fast the other nodes are.
func SplitBackOff(took time.Duration) BackOff {
	took = min(took, 50*time.Millisecond)
	return BackOff{First: 2 * took, Longest: 16 * took}
}

const (
	// SlowCall is the threshold for time-outs: a failed call that took at least this long is
	// assumed to have timed out.
	SlowCall = time.Second

	// ResendPause is the longest pause before a call is sent again.
	ResendPause = 20 * time.Millisecond

	maxResends = 2
)

// PauseBeforeResend reports whether a failed call may be sent again, and if so, pauses briefly
// before it returns. n counts the call's failures, and took is how long the last attempt lasted.
//
// It is for callers that do not wait for an unavailable server, such as TryLock and Unlock. Even
// they resend a call, since it may have failed only because its connection was dead.
func PauseBeforeResend(ctx context.Context, err error, n int, owner string, took time.Duration) bool {
	gotNoAnswer := errors.Is(err, backend.ErrUnavailable) || errors.Is(err, ErrUnknown)
	knownToLast := backend.UnavailableFor(err) > 0
	resendTimedOut := n > 1 && took > SlowCall
	if !gotNoAnswer || knownToLast || resendTimedOut || n > maxResends {
		return false
	}
	return sleep.For(ctx, jitter.Of(owner, n, ResendPause))
}
