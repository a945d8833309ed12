package suite

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var inputChecks = []check{
	{"input/key", lawInput, "A key that is empty, too long or has a NUL is refused by every verb, with an InvalidError of Key.", needNothing, inputKey},
	{"input/owner", lawInput, "An empty owner is refused by every verb, with an InvalidError of Owner, and leaves nothing.", needNothing, inputOwner},
	{"input/ttl", lawInput, "A term that is out of bounds or not in whole milliseconds is refused by every verb, with an InvalidError of TTL, and leaves nothing.", needNothing, inputTTL},
	{"input/token", lawInput, "A token that is negative or above MaxToken is refused by every verb, with an InvalidError of Token, and leaves nothing.", needNothing, inputToken},
}

// wantInvalid checks that every verb refuses l with an InvalidError of the given field.
func wantInvalid(t *trial, l backend.Lease, field, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, promptCallLimit)
	defer cancel()
	for verb, call := range verbsOf(t.b) {
		err := call(ctx, l)
		if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != field {
			t.Errorf("%s with %s %q: %v, want an InvalidError of %s", verb, field, value, err, field)
		} else if errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost) {
			t.provenFatalf("%s with %s %q: %v, which says that it is contention or loss", verb, field, value, err)
		}
		if err == nil {
			_ = t.b.Release(ctx, l)
		}
	}
}

func inputKey(t *trial) {
	for _, key := range []string{"", "\x00", t.key + "\x00", t.key + "\x00a", strings.Repeat("k", backend.MaxKey+1), strings.Repeat("k", 10_000)} {
		wantInvalid(t, t.newLeaseOf(key, longTTL), "Key", key[:min(len(key), 100)])
	}
	t.wantKeyFree()
}

// wantModifiedLeaseRejected checks that both a new and a held lease are rejected after spoil.
func wantModifiedLeaseRejected(t *trial, field, value string, spoil func(*backend.Lease)) {
	t.Helper()
	bad := t.newLease(longTTL)
	spoil(&bad)
	wantInvalid(t, bad, field, value)
	t.wantKeyFree()

	held := t.mustAcquire(t.b, t.newLease(longTTL))
	bad = held
	spoil(&bad)
	wantInvalid(t, bad, field, value)
	t.wantHeldThenFree(t.b, held)
}

func inputOwner(t *trial) {
	wantModifiedLeaseRejected(t, "Owner", "", func(l *backend.Lease) { l.Owner = "" })
}

func inputTTL(t *trial) {
	for _, ttl := range []time.Duration{
		0, -1, 1, math.MinInt64, -time.Second, time.Microsecond, time.Millisecond, backend.MinTTL - 1, backend.MinTTL + 1,
		time.Second + time.Microsecond, backend.MaxTTL + 1, backend.MaxTTL + time.Millisecond, math.MaxInt64,
	} {
		wantModifiedLeaseRejected(t, "TTL", ttl.String(), func(l *backend.Lease) { l.TTL = ttl })
	}
}

func inputToken(t *trial) {
	for _, token := range []backend.Token{-1, math.MinInt64, backend.MaxToken + 1, math.MaxInt64} {
		wantModifiedLeaseRejected(t, "Token", fmt.Sprint(token), func(l *backend.Lease) { l.Token = token })
	}
}
