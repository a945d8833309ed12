package suite

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// lateAcquire is an Acquire whose request arrives after its owner's Release.
type lateAcquire struct {
	what          string
	want          backend.Lease
	repeat        bool // the Acquire is sent again, and granted, before the Release
	usedByRival   bool // before the Acquire arrives, one owner uses the key, and another undoes an attempt
	releasedFirst bool // the Release returned nil before the Acquire arrived
	deliver       func() bool
}

// lateOvertaken checks that an Acquire that arrives after its owner's Release locks nothing. A
// request can linger on a dead connection while its caller gives up, or retries and releases.
func lateOvertaken(t *trial) {
	key := t.key
	all := []*lateAcquire{
		{what: "a key that nobody had held"},
		{what: "a key that others used before and after the Release", usedByRival: true},
		{what: "a key that its owner got by a repeated call, and that others used after the Release", repeat: true, usedByRival: true},
	}
	var wg sync.WaitGroup
	for i, s := range all {
		// Open the connection first. A Delay fault may delay whichever request comes next, and that
		// request must be the Acquire, not a connection's handshake.
		t.key = key + "-connect"
		t.mustRelease(t.b, t.mustAcquire(t.b, t.newLease(longTTL)))

		t.key = key + []string{"", "'", "''"}[i]
		if i == 1 {
			t.mustRelease(t.peer, t.mustAcquire(t.peer, t.newLease(longTTL)))
		}
		s.want = t.trackedLease(t.key, longTTL)
		t.faults.recordForOwner("a request is late, of", s.want.Owner)
		s.deliver = t.h.Faults.Delay(t.TB, unrecorded(t.b), s.want)
		overtook := make(chan struct{})
		wg.Go(func() { defer close(overtook); releaseBeforeArrival(t, s) })
		select {
		case <-overtook:
		case <-time.After(promptCallLimit): // the Release is waiting for the delayed request
		}
	}
	wg.Wait()
	for _, s := range all {
		if s.usedByRival && s.releasedFirst {
			t.key = s.want.Key
			t.mustRelease(t.peer, t.mustAcquireWhenFree(t.peer))
			t.undo(t.peer, t.newLease(longTTL))
		}
		if !s.deliver() {
			t.harnessFailed("Faults.Delay has kept no request back")
		}
		t.faults.record("what was late arrives")
		if !s.releasedFirst {
			t.undo(t.b, s.want)
		}
	}
	time.Sleep(briefWait)
	for _, s := range all {
		t.key = s.want.Key
		if _, err := t.cycleWhenFree(); err != nil {
			t.Fatalf("a Release returned nil, then an Acquire of its owner arrived late, for %s: now the key is not free (%v). "+
				"Every Release has to leave a mark of its owner, which every Acquire looks at in the step in which it takes the key. "+
				"Each owner needs its own mark, which no later grant or Release erases", s.what, err)
		}
	}
	if !slices.ContainsFunc(all, func(s *lateAcquire) bool { return s.releasedFirst }) {
		t.notChecked(fmt.Sprintf("no Release returned nil for %v while an Acquire of its owner was on its way", wakeUpTimeout))
	}
}

// releaseBeforeArrival releases the attempt after its first request got no answer. A backend whose
// Release waits until that request has arrived is correct too.
func releaseBeforeArrival(t *trial, s *lateAcquire) {
	ctx, cancel := context.WithTimeout(t.ctx, 10*briefWait) // it may have to connect first
	defer cancel()
	held := s.want
	got, err := t.b.Acquire(ctx, s.want)
	if err == nil { // the client has retried the delayed request by itself
		held = got
	}
	patient, cancel := context.WithTimeout(t.ctx, wakeUpTimeout)
	defer cancel()
	if s.repeat && err != nil {
		if got, err := t.b.Acquire(patient, s.want); err == nil {
			held = got
		}
	}
	for !s.releasedFirst && patient.Err() == nil {
		ctx, cancel := context.WithTimeout(patient, promptCallLimit)
		s.releasedFirst = t.b.Release(ctx, held) == nil
		cancel()
		time.Sleep(briefWait)
	}
}
