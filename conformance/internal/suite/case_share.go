package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var shareChecks = []check{
	{"share/writer", lawExclusion, "A reader and a writer exclude each other, and so do readers whose grants are not Shared.", needNothing, shareWriter},
	{"share/together", lawSharing, "Readers hold a key together, and it is free when the last of them has left.", needReaders, shareTogether},
	{"share/own-lease", lawSharing, "The calls of a reader change only its own lease, however often they are sent.", needReaders, shareOwnLease},
	{"share/tokens", lawSharing, "A reader has a token, and a later writer a larger one.", needReaders | needTokens, shareTokens},
	{"share/dead-reader", lawSharing, "A reader that is not renewed ends with its own term, although another goes on.", needReaders | needExpiry, shareDeadReader},
	{"share/live-reader", lawSharing, "A reader that is renewed outlasts its first term, and those of the others.", needReaders | needExpiry, shareLiveReader},
	{"share/after-writer", lawSharing, "After a writer, the readers that wait enter together.", needReaders | needWaiter, shareAfterWriter},
	{"share/writer-waits", lawSharing, "A writer that waits stops new readers, and is served when the others have left.", needReaders | needWaiter, shareWriterWaits},
	{"share/writer-leaves", lawSharing, "A writer that has given up stops no reader.", needReaders | needWaiter, shareWriterLeaves},
	{"share/many", lawSharing, "Of many readers and writers each gets its turns, and a writer is always alone.", needReaders | needWaiter, shareMany},
	{"share/inspect", lawSharing, "Inspect says that a key with readers is held, and by how many.", needReaders | needInspector, shareInspect},
	{"share/revoke", lawSharing, "Revoke ends all readers, and keeps the key locked for their terms.", needReaders | needInspector | needRevoker | needTokens, shareRevoke},
	{"share/lost", lawSharing, "A reader that does not learn of its grant can undo it, and leaves the others alone.", needReaders | needLoseReply, shareLost},
}

func shareWriter(t *trial) {
	writer := t.mustAcquire(t.b, t.newLease(longTTL))
	if writer.Shared {
		t.Errorf("a writer's grant is Shared, want that only for a Reader")
	}
	t.readers.wantKeptOut("a writer holds")
	t.mustRelease(t.b, writer)

	reader := t.mustAcquire(t.b, t.readers.newAttempt(longTTL))
	reader.Reader = true // set it again: a backend without readers may have dropped it
	t.wantStillHeld(t.b, reader)
	if !reader.Shared {
		t.readers.wantKeptOut("another reader holds with a grant that is not Shared")
	}
	t.wantReleaseFrees(t.b, reader)
}

func shareTogether(t *trial) {
	first, second, third := t.readers.mustRead(t.b, longTTL), t.readers.mustRead(t.peer, longTTL), t.readers.mustRead(t.b, longTTL)
	t.wantHeldThenRelease(t.b, first)
	t.wantHeldThenRelease(t.b, third)
	t.wantErrHeld(t.b)
	if seen, err := t.tryAcquire(t.b, t.newLease(longTTL)); errors.Is(err, backend.ErrHeld) && !seen.Shared {
		t.Errorf("the ErrHeld of a writer that readers keep out came without Shared, want it set")
	}
	t.mustRenew(t.peer, second)
	t.wantReleaseFrees(t.peer, second)
}

func shareOwnLease(t *trial) {
	stays, leaves := t.readers.mustRead(t.b, longTTL), t.readers.mustRead(t.peer, longTTL)
	again := leaves
	again.Token, again.Shared = 0, false
	if got := t.mustAcquire(t.peer, again); !got.Shared {
		t.Errorf("a reader's repeated Acquire is not Shared, want the answer of the first")
	}
	for range 2 { // repeat the call, as after a lost reply
		t.mustRelease(t.peer, leaves)
	}
	t.wantErrLost("Renew by a reader that has left", func() error { return t.peer.Renew(t.ctx, leaves) })
	t.undo(t.peer, t.readers.newAttempt(longTTL))
	t.undo(t.peer, t.newLease(longTTL))
	t.wantHeldThenFree(t.b, stays)
}

func shareTokens(t *trial) {
	before := t.mustAcquire(t.b, t.newLease(longTTL))
	t.mustRelease(t.b, before)
	first, second := t.readers.mustRead(t.b, longTTL), t.readers.mustRead(t.peer, longTTL)
	t.mustRelease(t.peer, second)
	t.mustRelease(t.b, first)
	wantHigherToken(t, t.b, t.newLease(longTTL), max(before.Token, first.Token, second.Token))
}

func shareDeadReader(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		dead := t.readers.mustRead(t.b, term)
		live := t.readers.mustRead(t.peer, longTTL)
		t.terms.showLeaseToClients()
		for end := latestTermEnd(time.Now(), term).Add(t.h.Late + t.slack); time.Now().Before(end); time.Sleep(term / 4) {
			t.mustRenew(t.peer, live)
		}
		t.terms.wantExpired("Renew by a reader", func() error { return t.b.Renew(t.ctx, dead) })
		t.wantReleaseFrees(t.peer, live)

		// After the long-lived reader releases, the key must expire with the short lease.
		live = t.readers.mustRead(t.peer, longTTL)
		t.readers.mustRead(t.b, term)
		t.mustRelease(t.peer, live)
		t.terms.wantExpiry(term)
	})
}

func shareLiveReader(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		halfTerm := max(term/2, backend.MinTTL).Truncate(time.Millisecond)
		live := t.readers.mustRead(t.b, term)
		for range 6 {
			t.readers.mustRead(t.peer, halfTerm)
			sleepUntil(live.Start.Add(term / 3))
			t.terms.renewInTime(&live)
		}
		t.readers.mustRead(t.peer, halfTerm)
		t.terms.wantLockedUntil(live.Until(), term)
	})
}

func shareWriterWaits(t *trial) {
	reader := t.readers.mustRead(t.peer, longTTL)
	writer := t.waiters.enqueue(t.b, longTTL, 0)
	t.readers.awaitKeptOut()
	if len(writer) > 0 {
		t.Fatalf("a waiting writer got the key from a reader")
	}
	t.mustRenew(t.peer, reader)
	again := reader
	again.Token, again.Shared = 0, false
	t.mustRelease(t.peer, t.mustAcquire(t.peer, again))
	held := t.waiters.wantServed(writer, wakeUpTimeout)
	t.readers.wantKeptOut("a writer holds")
	t.mustRelease(t.b, held)
}

func shareWriterLeaves(t *trial) {
	first := t.readers.mustRead(t.b, longTTL)
	ctx, giveUp := context.WithCancel(t.ctx)
	defer giveUp()
	t.background.Go(func() { _, _ = t.waiters.lock(ctx, t.b, longTTL, 0) })
	t.readers.awaitKeptOut()
	t.mustRenew(t.b, first)
	second := t.waiters.enqueueReader(t.peer)
	giveUp()
	t.mustRelease(t.peer, t.waiters.wantServed(second, wakeUpTimeout))
	t.wantReleaseFrees(t.b, first)
}

func shareAfterWriter(t *trial) {
	writer := t.mustAcquire(t.b, t.newLease(longTTL))
	clients := []backend.Backend{t.peer, t.b, t.peer}
	var waiting []<-chan backend.Lease
	for _, b := range clients {
		waiting = append(waiting, t.waiters.enqueueReader(b))
	}
	t.mustRelease(t.b, writer)
	var readers []backend.Lease
	for i, got := range waiting {
		readers = append(readers, t.waiters.wantServed(got, wakeUpTimeout))
		t.mustRenew(clients[i], readers[i]) // a grant by Wait may have a short term
	}
	t.wantErrHeld(t.peer)
	for i, reader := range readers {
		if !reader.Shared {
			t.Errorf("the grant of a reader that has waited is not Shared")
		}
		t.mustRelease(clients[i], reader)
	}
	t.wantKeyFree()
}

func shareMany(t *trial) {
	t.runCallers(6, func(i int, b backend.Backend) {
		attempt := t.readers.newAttempt
		if i < 2 {
			attempt = t.newLease
		}
		t.waiters.takeTurns(b, attempt, 4, time.Duration(1+i)*time.Millisecond)
	})
	t.wantKeyFree()
}

func shareInspect(t *trial) {
	counts := func(want int) {
		t.Helper()
		for deadline := time.Now().Add(promptCallLimit); ; time.Sleep(10 * time.Millisecond) {
			late := time.Now().After(deadline)
			if seen := t.operator.inspect(); seen.Readers == want && seen.Held == (want > 0) && (want == 0 || seen.Left > 0) {
				return
			} else if late {
				t.timingFatalf("Inspect of a key with %d readers: Held %v, Readers %d, Left %v", want, seen.Held, seen.Readers, seen.Left)
			}
		}
	}
	first, second := t.readers.mustRead(t.b, longTTL), t.readers.mustRead(t.peer, longTTL)
	counts(2)
	t.mustRelease(t.b, first)
	counts(1)
	t.mustRelease(t.peer, second)
	counts(0)
	writer := t.mustAcquire(t.b, t.newLease(longTTL))
	if seen := t.operator.inspect(); seen.Readers != 0 {
		t.Errorf("Inspect of a key that a writer holds: Readers %d, want 0", seen.Readers)
	}
	t.mustRelease(t.b, writer)
}

func shareRevoke(t *trial) {
	writer := t.mustAcquire(t.b, t.newLease(longTTL))
	t.mustRelease(t.b, writer)
	first := t.readers.mustRead(t.b, longTTL)
	t.wantError("Revoke of the writer before the readers", errorOf(t.operator.revoke(writer.Token)), backend.ErrLost)
	t.wantStillHeld(t.b, first)
	token := t.operator.inspect().Token
	second := t.readers.mustRead(t.b, longTTL)
	for range 2 { // repeat the call, as after a lost reply
		left, err := t.operator.revoke(token)
		if relies := time.Until(second.Until()); err != nil || left < relies {
			t.Fatalf("Revoke of readers, of which one may rely on its lease for %v: %v and %v, want that time at least", relies, left, err)
		}
	}
	for _, reader := range []backend.Lease{first, second} {
		t.wantErrLost("Renew by a reader after a Revoke", func() error { return t.b.Renew(t.ctx, reader) })
	}
	t.readers.wantKeptOut("is revoked")
	t.wantErrHeld(t.peer)
}

func shareLost(t *trial) {
	stays := t.readers.mustRead(t.peer, longTTL)
	want := t.readers.newAttempt(longTTL)
	t.faults.loseReply(t.b, want)
	_, _ = t.b.Acquire(t.ctx, want)
	t.undo(t.b, want)
	t.wantHeldThenFree(t.peer, stays)
}
