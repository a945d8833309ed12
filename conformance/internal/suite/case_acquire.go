package suite

import (
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var acquireChecks = []check{
	{"acquire/grant", lawValidity, "A grant is the lease asked for, with a term no longer than asked and, if fenced, a token above zero.", needNothing, acquireGrant},
	{"acquire/start", lawValidity, "The term of a grant counts from the instant that the caller gave, never from a later one; a repeat does not move it.", needNothing, acquireStart},
	{"acquire/repeat", lawRepetition, "The same Acquire sent twice, as after a lost reply, is granted twice with one token, and is one hold to release.", needNothing, acquireRepeat},
	{"acquire/repeat-renews", lawRepetition, "A repeated Acquire starts the term anew.", needExpiry, acquireRepeatRenews},
	{"acquire/repeat-never-shortens", lawRepetition, "A repeated Acquire never shortens the term.", needExpiry, acquireRepeatNeverShortens},
	{"acquire/refusal-is-prompt", lawErrors, "Acquire never waits for a holder.", needNothing, acquireRefusalIsPrompt},
	{"acquire/refusal-leaves-nothing", lawNoOrphans, "An attempt that was refused never gets the key later.", needNothing, acquireRefusalLeavesNothing},
	{"acquire/refusal-changes-nothing", lawOwnership, "A refused attempt changes neither the holder's lease nor its token.", needNothing, acquireRefusalChangesNothing},
	{"acquire/refused-term", lawOwnership, "The holder's lease outlasts the term that a refused attempt asked for.", needExpiry, acquireRefusedTerm},
}

func acquireGrant(t *trial) {
	key := t.key
	for _, ttl := range []time.Duration{longTTL, 7777 * time.Millisecond, time.Second} {
		t.key = key + ":" + ttl.String() // other cases test reusing a key, and one that begins with another
		want := t.newLease(ttl)
		got := t.mustAcquire(t.b, want)
		if got.Key != want.Key || got.Owner != want.Owner {
			t.Fatalf("granted key %q and owner: want %q and the owner that asked", got.Key, want.Key)
		}
		if got.TTL <= 0 || got.TTL > ttl {
			t.Errorf("granted a term of %v, want more than 0 and at most the %v asked for", got.TTL, ttl)
		}
		if got.Token < 0 || got.Token == 0 && !t.h.Unfenced {
			t.Errorf("granted token %d with Unfenced = %v", got.Token, t.h.Unfenced)
		}
	}
}

func acquireStart(t *trial) {
	sibling := t.key + ":none"
	t.key += ":given"
	want := t.newLease(longTTL)
	for range 2 {
		time.Sleep(20 * time.Millisecond)
		switch got := t.mustAcquire(t.b, want); {
		case got.Start.IsZero():
			t.Fatalf("the grant has no Start, want the Start that the caller gave")
		case !got.Start.Equal(want.Start):
			t.Fatalf("the grant's Start is %v after the Start that the caller gave, want it unchanged", got.Start.Sub(want.Start))
		}
	}
	want = t.newLeaseOf(sibling, longTTL)
	want.Start = time.Time{}
	before := time.Now()
	got := t.mustAcquire(t.b, want)
	if !got.Start.IsZero() && (got.Start.Before(before) || got.Start.After(time.Now())) {
		t.Errorf("without an instant given, the term counts from %v, want none or the moment of the call, %v", got.Start, before)
	}
}

func acquireRepeat(t *trial) {
	want := t.newLease(longTTL)
	first := t.mustAcquire(t.b, want)
	want.Owner = first.Owner // mustAcquire retries with a new owner after a quorum's split vote
	for range 3 {
		switch again, err := t.tryAcquire(t.b, want); {
		case err != nil:
			t.Fatalf("Acquire by the owner that holds the key: %v, want the grant again", err)
		case again.Token != first.Token:
			t.Fatalf("repeated: token %d, want %d as the first time", again.Token, first.Token)
		}
	}
	t.wantErrHeld(t.peer)
	t.wantReleaseFrees(t.b, first)
}

func acquireRepeatRenews(t *trial) {
	t.terms.withShortLease(func(first backend.Lease, term time.Duration) {
		granted := time.Now()
		sleepUntil(first.Start.Add(term * 6 / 10))
		began := time.Now()
		_, err := t.tryAcquire(t.b, first)
		t.terms.requireBefore(first.Until())
		t.wantGranted(fmt.Sprintf("Acquire repeated %v before the end of validity", time.Until(first.Until())), err)
		sleepUntil(latestTermEnd(granted, term))
		t.terms.wantRefusedBefore(began.Add(term - backend.Drift(term)))
	})
}

func acquireRepeatNeverShortens(t *trial) {
	want := t.newLease(longTTL)
	first := t.mustAcquire(t.b, want)
	want.TTL = 50 * time.Millisecond
	again, err := t.tryAcquire(t.b, want)
	// Ignore an error: the reply may take longer than the short TTL. Only the stored lease matters.
	if err == nil && again.Token != first.Token {
		t.Errorf("repeated with a shorter term: token %d, want %d as the first time", again.Token, first.Token)
	}
	time.Sleep(2 * want.TTL)
	t.wantStillHeld(t.b, first)
}

func acquireRefusalIsPrompt(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.wantPromptReturn("refusing an attempt", func() { t.wantErrHeld(t.peer) })
	t.mustRelease(t.b, held)
}

func acquireRefusalLeavesNothing(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for range 3 {
		t.wantErrHeld(t.peer)
		t.wantErrHeld(t.b)
	}
	time.Sleep(50 * time.Millisecond) // let requests in flight arrive
	t.wantReleaseFrees(t.b, held)
}

func acquireRefusalChangesNothing(t *trial) {
	want := t.newLease(longTTL)
	held := t.mustAcquire(t.b, want)
	for _, b := range []backend.Backend{t.peer, t.b} {
		greedy := t.newLease(longTTL)
		if !t.h.Unfenced {
			greedy.Token = held.Token + 1000
		}
		t.wantError("Acquire of a key that another holds", errorOf(t.tryAcquire(b, greedy)), backend.ErrHeld)
		t.wantSameToken(want, held)
	}
	t.mustRelease(t.b, held)
}

func acquireRefusedTerm(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.relyOn(held)
	for _, b := range []backend.Backend{t.peer, t.b} {
		// Accept any error, since so short a TTL may run out before the reply.
		if _, err := acquireOnce(t, b, t.key, t.shortTTL); err == nil {
			t.Fatalf("Acquire of a key that another holds: granted, want ErrHeld")
		}
	}
	sleepUntil(latestTermEnd(time.Now(), t.shortTTL).Add(t.h.Late))
	if time.Until(held.Until()) < promptCallLimit {
		t.notChecked("too little of the holder's term is left after Harness.Term and Harness.Late")
	}
	t.wantHeldThenRelease(t.b, held)
}
