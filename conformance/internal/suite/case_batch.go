package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var batchChecks = []check{
	{"batch/each-key", lawExclusion, "A batch grants its free keys and refuses the held ones, and each grant is a hold like any other.", needBatcher, batchEachKey},
	{"batch/tokens", lawTokens, "Each grant of a batch has a larger token than the holds before it, and reaches its own floor.", needBatcher | needTokens, batchTokens},
	{"batch/term", lawValidity, "Each lease of a batch lasts for its own term.", needBatcher | needExpiry, batchTerm},
	{"batch/repeat", lawRepetition, "A lease that is asked for again, alone or in a batch, is the same hold.", needBatcher, batchRepeat},
	{"batch/input", lawInput, "A bad lease fails alone, a batch of the largest size works, and a bad batch has no effect.", needBatcher, batchInput},
	{"batch/embedded", lawExclusion, "A type that embeds the backend does not offer its batches, which would bypass that type.", needBatcher, batchEmbedded},
	{"batch/cancel", lawPromptCancel, "If the context has ended, each lease of a batch has its error, and Release undoes it.", needBatcher, batchCancel},
	{"batch/probe", lawOwnership, "Probe tells free keys from held ones, shows when a key has another holder, and changes nothing.", needBatcher, batchProbe},
	{"batch/lost", lawRepetition, "A batch whose reply was lost is repeated or released like single calls.", needBatcher | needLoseReply, batchLost},
	{"batch/late", lawPromptCancel, "A batch that does not arrive returns when its context ends, with an unknown outcome for each lease.", needBatcher | needHold, batchLate},
	{"batch/overtaken", lawNoOrphans, "A batch that arrives after the Release of its leases leaves nothing.", needBatcher | needDelay, batchOvertaken},
}

func batchEachKey(t *trial) {
	wants := t.batches.newLeases(6)
	others := make(map[int]backend.Lease)
	for _, i := range []int{0, 3} {
		others[i] = t.mustAcquire(t.peer, t.rivalLease(wants[i]))
	}
	for i, r := range t.batches.results(wants...) {
		other, taken := others[i]
		if !taken {
			t.batches.wantHeldThenFree(t.batches.wantGrant(wants[i], r))
			continue
		}
		if !errors.Is(r.Err, backend.ErrHeld) {
			t.key = other.Key
			t.Fatalf("a key of a batch that another holds: %v, want ErrHeld", r.Err)
		}
		t.mustRenew(t.peer, other)
		t.mustRelease(t.peer, other)
		t.batches.withKeyOf(other, t.wantKeyFree)
	}
}

func batchTokens(t *trial) {
	wants := t.batches.newLeases(4)
	last := make([]backend.Token, len(wants))
	for round := range 3 {
		for i := range wants {
			earlier := t.mustAcquire(t.peer, t.rivalLease(wants[i]))
			t.wantLaterToken(earlier.Token, last[i])
			if i == 1 { // raise this token so far that no clock-based token exceeds it
				earlier.Token += 1e9
				earlier = t.mustAcquire(t.peer, earlier)
			}
			t.mustRelease(t.peer, earlier)
			last[i], wants[i] = earlier.Token, t.rivalLease(wants[i])
		}
		wants[round].Token = last[round] + 1e10
		for i, held := range t.batches.mustAcquireAll(wants...) {
			if held.Token <= last[i] || held.Token < wants[i].Token || held.First != 0 && held.First <= last[i] {
				t.provenFatalf("tokens %d to %d after a hold with %d and for a floor of %d, want larger ones", held.First, held.Token, last[i], wants[i].Token)
			}
			last[i] = held.Token
			t.mustRelease(t.b, held)
		}
	}
}

func batchTerm(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		wants := t.batches.newLeases(3)
		wants[1].TTL = term
		results := t.batches.results(wants...)
		answered := time.Now()
		t.terms.requireHalfLeft(wants[1])
		brief := t.batches.wantGrant(wants[1], results[1])
		t.batches.withKeyOf(brief, func() {
			t.terms.wantLockedUntil(brief.Until(), term)
			sleepUntil(latestTermEnd(answered, term).Add(t.allowedLate + t.slack))
			t.wantKeyFree()
		})
		for _, i := range []int{0, 2} {
			held := t.batches.wantGrant(wants[i], results[i])
			t.batches.withKeyOf(held, func() { t.terms.wantRefusedBefore(held.Until()) })
		}
	})
}

func batchRepeat(t *trial) {
	wants := t.batches.newLeases(3)
	alone := t.mustAcquire(t.b, wants[1])
	wants[1].Owner = alone.Owner
	first := t.batches.mustAcquireAll(wants...)
	if first[1].Token != alone.Token {
		t.Errorf("repeated in a batch: token %d, want %d as the first time", first[1].Token, alone.Token)
	}
	for i, again := range t.batches.mustAcquireAll(wants...) {
		if single := t.mustAcquire(t.b, wants[i]); again.Token != first[i].Token || single.Token != first[i].Token {
			t.Errorf("repeated in a batch and alone: tokens %d and %d, want %d as the first time", again.Token, single.Token, first[i].Token)
		}
		t.batches.wantHeldThenFree(first[i])
	}
}

func batchInput(t *trial) {
	wants := t.batches.newLeases(backend.MaxBatch + 1)
	for what, bad := range map[string][]backend.Lease{
		"no lease": nil, "too many leases": wants, "a key twice": {wants[0], wants[1], t.rivalLease(wants[0])},
	} {
		if _, err := unrecorded(t.b).(backend.Batcher).AcquireBatch(t.ctx, bad); !errors.As(err, new(*backend.InvalidError)) {
			t.Fatalf("AcquireBatch of %s: %v, want an *InvalidError", what, err)
		}
	}
	t.batches.withKeyOf(wants[0], t.wantKeyFree)

	wants = t.batches.newLeases(backend.MaxBatch)
	wants[0].Key, wants[2].Owner, wants[4].TTL = "", "", 0
	results := t.batches.results(wants...)
	for i, r := range results {
		if i != 0 && i != 2 && i != 4 {
			t.batches.wantGrant(wants[i], r)
		} else if !errors.As(r.Err, new(*backend.InvalidError)) {
			t.Errorf("a lease of a batch that is not valid: %v, want an *InvalidError", r.Err)
		}
	}
	t.batches.withKeyOf(wants[len(wants)-1], func() { t.wantErrHeld(t.peer) })
}

func batchEmbedded(t *trial) {
	type both interface {
		backend.Backend
		backend.Batcher
	}
	if layer := (&struct{ both }{unrecorded(t.b).(both)}); backend.Resolve(layer).CanBatch() {
		t.Errorf("Batches returns true for a type that embeds the backend, want true only if self is the receiver")
	}
}

func batchCancel(t *trial) {
	for want, ctx := range endedContexts(t) {
		wants := t.batches.newLeases(3)
		results, err := t.batches.send(ctx, wants)
		t.batches.wantResults(err)
		for i, r := range results {
			t.wantContextError("a lease of a batch", r.Err, want)
			t.undo(t.b, wants[i])
			t.batches.withKeyOf(wants[i], t.wantKeyFree)
		}
		if _, err := stackOf(t.b).Probe(ctx, []string{t.key}); !errors.Is(err, errors.ErrUnsupported) {
			t.wantContextError("Probe", err, want)
		}
	}
}

func batchProbe(t *trial) {
	keys := make([]string, backend.MaxProbe)
	for i := range keys {
		keys[i] = fmt.Sprintf("{%s}%d", t.key, i) // the {tag} lets a store put them on one shard
	}
	last := len(keys) - 1
	heldAre := func(held ...int) func([]backend.Stamp) bool {
		return func(stamps []backend.Stamp) bool {
			for i, stamp := range stamps {
				if (stamp != 0) != slices.Contains(held, i) {
					return false
				}
			}
			return true
		}
	}
	take := func(i int) backend.Lease {
		return t.mustAcquire(t.b, t.newLeaseOf(keys[i], longTTL))
	}

	t.batches.probeUntil(keys, "zero for keys that were never held", heldAre())
	kept, passed := take(1), take(last)
	var before []backend.Stamp // probe until stable: a quorum guesses if a node is slow
	t.batches.probeUntil(keys, "zero for all keys but the second and the last, and the same stamps each time", func(now []backend.Stamp) bool {
		settled := slices.Equal(now, before)
		before = slices.Clone(now)
		return settled && heldAre(1, last)(now)
	})
	t.mustRenew(t.b, kept)
	t.mustRelease(t.b, passed)
	t.batches.probeUntil(keys, "zero for the last key, which was released", heldAre(1))
	passed = take(last)
	t.batches.probeUntil(keys, "the second stamp as before its renewal, and a new one for the next holder of the last key", func(now []backend.Stamp) bool {
		return heldAre(1, last)(now) && now[1] == before[1] && now[last] != before[last]
	})
	t.batches.wantHeldThenFree(kept)
	t.batches.wantHeldThenFree(passed)
	t.batches.withKeyOf(backend.Lease{Key: keys[0]}, t.wantKeyFree)
}

func batchLost(t *trial) {
	t.batches.warmUp()
	wants := t.batches.newLeases(3)
	t.faults.loseReply(t.b, wants[1])
	for i, held := range t.batches.mustAcquireAll(wants...) {
		t.wantSameToken(wants[i], held)
		t.batches.wantHeldThenFree(held)
	}

	wants = t.batches.newLeases(3)
	t.faults.loseReply(t.b, wants[1])
	results, err := t.batches.send(t.ctx, wants)
	t.batches.wantResults(err)
	for i, r := range results {
		if backend.IsDefinite(r.Err) || backend.Unsent(r.Err) && i == 1 {
			t.Errorf("a free key of a batch whose reply was lost: %v, want a grant or an unknown outcome that is not Unsent", r.Err)
		}
		t.undo(t.b, wants[i])
		t.batches.withKeyOf(wants[i], t.wantKeyFree)
	}
}

func batchLate(t *trial) {
	t.batches.warmUp()
	wants := t.batches.newLeases(3)
	deliver := t.faults.holdBack(t.b)
	ctx, cancel := context.WithTimeout(t.ctx, briefWait)
	defer cancel()
	var results []backend.Result
	t.batches.wantResults(t.faults.wantReturn("AcquireBatch", func() (err error) {
		results, err = t.batches.send(ctx, wants)
		return err
	}, deliver))
	for _, r := range results {
		t.faults.wantTimedOut("a lease of a batch that nobody answers", t.b, r.Err)
	}
	ctx, cancel = context.WithTimeout(t.ctx, briefWait)
	defer cancel()
	err := t.faults.wantReturn("Probe", func() error { _, err := stackOf(t.b).Probe(ctx, []string{t.key}); return err }, deliver)
	if !errors.Is(err, errors.ErrUnsupported) {
		t.faults.wantTimedOut("Probe that nobody answers", t.b, err)
	}
	deliver()
	for _, want := range wants {
		t.undo(t.b, want)
	}
	time.Sleep(briefWait) // let requests in flight arrive
	t.faults.awaitRecovery()
	for _, want := range wants {
		t.batches.withKeyOf(want, t.wantKeyFree)
	}
}

func batchOvertaken(t *trial) {
	t.batches.warmUp()
	wants := t.batches.newLeases(3)
	t.faults.recordForOwner("a request is late, of", wants[1].Owner)
	deliver := t.h.Faults.Delay(t.TB, unrecorded(t.b), wants[1])
	ctx, cancel := context.WithTimeout(t.ctx, 10*briefWait)
	defer cancel()
	_, err := t.batches.send(ctx, wants)

	// Limit the time for these Releases: a correct Release may block until the batch has arrived.
	patient, cancel := context.WithTimeout(t.ctx, wakeUpTimeout)
	defer cancel()
	unreleased := slices.Clone(wants)
	for ; err == nil && len(unreleased) > 0 && patient.Err() == nil; time.Sleep(briefWait) {
		unreleased = slices.DeleteFunc(unreleased, func(want backend.Lease) bool {
			ctx, cancel := context.WithTimeout(patient, promptCallLimit)
			defer cancel()
			return t.b.Release(ctx, want) == nil
		})
	}
	delayed := deliver()
	if t.batches.wantResults(err); !delayed {
		t.harnessFailed("Faults.Delay has kept no request back")
	}
	t.faults.record("what was late arrives")
	for _, want := range unreleased {
		t.undo(t.b, want)
	}
	time.Sleep(briefWait)
	for _, want := range wants {
		t.batches.withKeyOf(want, t.wantKeyFree)
	}
	if len(unreleased) == len(wants) {
		t.notChecked(fmt.Sprintf("no Release returned nil for %v while the batch was on its way", wakeUpTimeout))
	}
}
