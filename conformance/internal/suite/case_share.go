package suite

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var shareChecks = []check{
	{"share/writer", 1, "A reader and a writer exclude each other, and so do readers whose grants are not Shared.", 0, shareWriter},
	{"share/together", 16, "Readers hold a key together, and it is free when the last of them has left.", sharing, shareTogether},
	{"share/own-lease", 16, "The calls of a reader change only its own lease, however often they are sent.", sharing, shareOwnLease},
	{"share/tokens", 16, "A reader has a token, and a later writer a larger one.", sharing | fencing, shareTokens},
	{"share/dead-reader", 16, "A reader that is not renewed ends with its own term, although another goes on.", sharing | expiry, shareDeadReader},
	{"share/live-reader", 16, "A reader that is renewed outlasts its first term, and those of the others.", sharing | expiry, shareLiveReader},
	{"share/after-writer", 16, "After a writer, the readers that wait enter together.", sharing | waiting, shareAfterWriter},
	{"share/writer-waits", 16, "A writer that waits stops new readers, and is served when the others have left.", sharing | waiting, shareWriterWaits},
	{"share/writer-leaves", 16, "A writer that has given up stops no reader.", sharing | waiting, shareWriterLeaves},
	{"share/many", 16, "Of many readers and writers each gets its turns, and a writer is always alone.", sharing | waiting, shareMany},
	{"share/inspect", 16, "Inspect says that a key with readers is held, and by how many.", sharing | inspecting, shareInspect},
	{"share/revoke", 16, "Revoke ends all readers, and keeps the key locked for their terms.", sharing | inspecting | revoking | fencing, shareRevoke},
	{"share/lost", 16, "A reader that does not learn of its grant can undo it, and leaves the others alone.", sharing | losing, shareLost},
}

func shareWriter(t *trial) {
	writer := t.acquire(t.b, t.lease(long))
	if writer.Shared {
		t.Errorf("a writer's grant is Shared, want that only for a Reader")
	}
	t.readers.keptOut("a writer holds")
	t.release(t.b, writer)

	reader := t.acquire(t.b, t.readers.attempt(long))
	reader.Reader = true // a backend may ignore the field
	t.holds(reader)
	if !reader.Shared {
		t.readers.keptOut("another reader holds with a grant that is not Shared")
	}
	t.wantReleaseFrees(t.b, reader)
}

func shareTogether(t *trial) {
	first, second, third := t.readers.read(t.b, long), t.readers.read(t.peer, long), t.readers.read(t.b, long)
	t.holds(first)
	t.release(t.b, first)
	t.holds(third)
	t.release(t.b, third)
	t.refused(t.b)
	if seen, err := t.tryAcquire(t.b, t.lease(long)); errors.Is(err, backend.ErrHeld) && !seen.Shared {
		t.Errorf("the ErrHeld of a writer that readers keep out came without Shared, want it set")
	}
	t.renew(t.peer, second)
	t.wantReleaseFrees(t.peer, second)
}

func shareOwnLease(t *trial) {
	stays, leaves := t.readers.read(t.b, long), t.readers.read(t.peer, long)
	again := leaves
	again.Token, again.Shared = 0, false
	if got := t.acquire(t.peer, again); !got.Shared {
		t.Errorf("a reader's repeated Acquire is not Shared, want the answer of the first")
	}
	for range 2 { // as after a lost reply
		t.release(t.peer, leaves)
	}
	t.lost("Renew by a reader that has left", func() error { return t.peer.Renew(t.ctx, leaves) })
	t.undo(t.peer, t.readers.attempt(long))
	t.undo(t.peer, t.lease(long))
	t.holds(stays)
	t.wantReleaseFrees(t.b, stays)
}

func shareTokens(t *trial) {
	before := t.acquire(t.b, t.lease(long))
	t.release(t.b, before)
	first, second := t.readers.read(t.b, long), t.readers.read(t.peer, long)
	t.release(t.peer, second)
	t.release(t.b, first)
	rising(t, t.b, t.lease(long), max(before.Token, first.Token, second.Token))
}

func shareDeadReader(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		dead, ok := t.readers.readShort(t.b, term)
		if !ok {
			return stalled
		}
		live := t.readers.read(t.peer, long)
		t.terms.look()
		for end := surelyOver(time.Now(), term).Add(t.late + t.slack); time.Now().Before(end); time.Sleep(term / 4) {
			t.renew(t.peer, live)
		}
		if missed := t.terms.gone("Renew by a reader", func() error { return t.b.Renew(t.ctx, dead) }); missed != judged {
			return missed
		}
		t.wantReleaseFrees(t.peer, live)

		// The key does not keep the term of a reader that has left.
		live = t.readers.read(t.peer, long)
		if _, ok := t.readers.readShort(t.b, term); !ok {
			return stalled
		}
		t.release(t.peer, live)
		t.terms.ends(term)
		return judged
	})
}

func shareLiveReader(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		anotherReads := func() bool {
			_, ok := t.readers.readShort(t.peer, max(term/2, backend.MinTTL).Truncate(time.Millisecond))
			return ok
		}
		live, ok := t.readers.readShort(t.b, term)
		if !ok {
			return stalled
		}
		for range 6 {
			if !anotherReads() {
				return stalled
			}
			sleepUntil(live.Start.Add(term / 3))
			if !t.terms.renewInTime(&live) {
				return stalled
			}
		}
		if !anotherReads() {
			return stalled
		}
		return t.terms.lockedUntil(live.Until(), term)
	})
}

func shareWriterWaits(t *trial) {
	reader := t.readers.read(t.peer, long)
	writer := t.waiters.queue(t.b, long, 0)
	t.readers.stopped()
	if len(writer) > 0 {
		t.Fatalf("a waiting writer got the key from a reader")
	}
	t.renew(t.peer, reader)
	again := reader
	again.Token, again.Shared = 0, false
	t.release(t.peer, t.acquire(t.peer, again))
	held := t.waiters.served(writer, waitLimit)
	t.readers.keptOut("a writer holds")
	t.release(t.b, held)
}

func shareWriterLeaves(t *trial) {
	first := t.readers.read(t.b, long)
	ctx, giveUp := context.WithCancel(t.ctx)
	defer giveUp()
	t.background.Go(func() { _, _ = t.waiters.lock(ctx, t.b, long, 0) })
	t.readers.stopped()
	t.renew(t.b, first)
	second := t.waiters.queueReader(t.peer)
	giveUp()
	t.release(t.peer, t.waiters.served(second, waitLimit))
	t.wantReleaseFrees(t.b, first)
}

func shareAfterWriter(t *trial) {
	writer := t.acquire(t.b, t.lease(long))
	clients := []backend.Backend{t.peer, t.b, t.peer}
	var waiting []<-chan backend.Lease
	for _, b := range clients {
		waiting = append(waiting, t.waiters.queueReader(b))
	}
	t.release(t.b, writer)
	var readers []backend.Lease
	for i, got := range waiting {
		readers = append(readers, t.waiters.served(got, waitLimit))
		t.renew(clients[i], readers[i]) // a grant by Wait may have a short term
	}
	t.refused(t.peer)
	for i, reader := range readers {
		if !reader.Shared {
			t.Errorf("the grant of a reader that has waited is not Shared")
		}
		t.release(clients[i], reader)
	}
	t.free()
}

func shareMany(t *trial) {
	const writing = 1000
	var inside atomic.Int64 // 1 for each reader, and writing for each writer
	var wg sync.WaitGroup
	for i := range 6 {
		b, attempt, weight := []backend.Backend{t.b, t.peer}[i%2], t.readers.attempt, int64(1)
		if i < 2 {
			attempt, weight = t.lease, writing
		}
		wg.Go(func() {
			for n := range 4 {
				got, err := t.waiters.lockAs(t.ctx, b, func() backend.Lease { return attempt(long) })
				if err != nil {
					t.Errorf("a waiter had held the key %d times of 4 when the time was up: %v", n, err)
					return
				}
				if sum := inside.Add(weight); sum > writing && time.Now().Before(got.Until()) {
					t.Errorf("%d writers and %d readers hold the key at once", sum/writing, sum%writing)
				}
				time.Sleep(time.Duration(1+i) * time.Millisecond)
				inside.Add(-weight)
				if err := t.tryRelease(b, got); err != nil {
					t.Errorf("Release by a holder: %v, want nil", err)
				}
			}
		})
	}
	wg.Wait()
	t.free()
}

func shareInspect(t *trial) {
	counts := func(want int) {
		t.Helper()
		for deadline := time.Now().Add(soon); ; time.Sleep(10 * time.Millisecond) {
			late := time.Now().After(deadline)
			if seen := t.operator.inspect(); seen.Readers == want && seen.Held == (want > 0) && (want == 0 || seen.Left > 0) {
				return
			} else if late {
				t.Fatalf("Inspect of a key with %d readers: Held %v, Readers %d, Left %v", want, seen.Held, seen.Readers, seen.Left)
			}
		}
	}
	first, second := t.readers.read(t.b, long), t.readers.read(t.peer, long)
	counts(2)
	t.release(t.b, first)
	counts(1)
	t.release(t.peer, second)
	counts(0)
	writer := t.acquire(t.b, t.lease(long))
	if seen := t.operator.inspect(); seen.Readers != 0 {
		t.Errorf("Inspect of a key that a writer holds: Readers %d, want 0", seen.Readers)
	}
	t.release(t.b, writer)
}

func shareRevoke(t *trial) {
	writer := t.acquire(t.b, t.lease(long))
	t.release(t.b, writer)
	first := t.readers.read(t.b, long)
	if _, err := t.operator.revoke(writer.Token); !errors.Is(err, backend.ErrLost) {
		t.Errorf("Revoke of the writer before the readers: %v, want ErrLost", err)
	}
	t.holds(first)
	token := t.operator.inspect().Token
	second := t.readers.read(t.b, long)
	for range 2 { // as after a lost reply
		left, err := t.operator.revoke(token)
		if relies := time.Until(second.Until()); err != nil || left < relies {
			t.Fatalf("Revoke of readers, of which one may rely on its lease for %v: %v and %v, want that time at least", relies, left, err)
		}
	}
	for _, reader := range []backend.Lease{first, second} {
		t.lost("Renew by a reader after a Revoke", func() error { return t.b.Renew(t.ctx, reader) })
	}
	t.readers.keptOut("is revoked")
	t.refused(t.peer)
}

func shareLost(t *trial) {
	stays := t.readers.read(t.peer, long)
	want := t.readers.attempt(long)
	t.faults.loseReply(t.b, want)
	_, _ = t.b.Acquire(t.ctx, want)
	t.undo(t.b, want)
	t.refused(t.b)
	t.renew(t.peer, stays)
	t.wantReleaseFrees(t.peer, stays)
}
