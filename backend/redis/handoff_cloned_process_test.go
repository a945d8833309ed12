package redis_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A virtual machine may be restored twice from one snapshot. What its processes lock
// after that, each does for itself, though both hear all that either is told.
func TestCopiesOfAProcessTakeOnlyTheirOwnLocks(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		c, other := s.Client(), newBackend(t, s.Client())
		one, copied := newBackend(t, s.Client()), newBackend(t, s.Client())
		copied.CopyOf(one)
		first, second := lease("first", 20*time.Second), lease("second", 20*time.Second)
		heldFirst, heldSecond := mustAcquire(t, other, lease("first", 20*time.Second)), mustAcquire(t, other, lease("second", 20*time.Second))
		gotFirst, gotSecond := queueWaiter(t, one, c, first), queueWaiter(t, copied, c, second)
		mustRelease(t, other, heldFirst)
		a := (<-gotFirst).of(t, first)
		mustRelease(t, other, heldSecond)
		b := (<-gotSecond).of(t, second)
		if a.Token == b.Token {
			t.Errorf("the grant of one counts for the other: both have token %d", a.Token)
		}
		mustRelease(t, one, a)
		mustRelease(t, copied, b)
	})
}
