package scripted

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/wake"
)

// passed parses a hand-off message. It returns the granted lease, and whether that lease is valid.
func passed(message string, want backend.Lease, sent, read time.Time) (backend.Lease, bool) {
	return parseGrant([]wake.Message{{Text: message}}).lease(want, sent, read)
}

func newLease(key string, ttl time.Duration) backend.Lease {
	return backend.Lease{Key: key, Owner: "owner", TTL: ttl, Start: time.Now()}
}

// The term of a handed-off lock counts from a moment that is certainly before the grant: when the
// last request was sent, plus the server's time from its reply to the grant, minus the drift. If a
// clock was set in between, the grant is invalid.
func TestHandedOffTermStartsBeforeTheGrant(t *testing.T) {
	now := time.Now()
	server := time.UnixMicro(1_800_000_000_000_000)
	want := newLease("k", 10*time.Second)
	for name, c := range map[string]struct {
		sentAgo     time.Duration // the time since the request was sent
		grantAfter  time.Duration // the server's time from its reply to the grant
		wantStart   time.Duration // the time from the request to the lease's Start
		wantInvalid bool
	}{
		"at once":                 {sentAgo: 5 * time.Millisecond, grantAfter: time.Millisecond, wantStart: -1010 * time.Microsecond},
		"before the answer":       {sentAgo: 5 * time.Millisecond, grantAfter: -time.Second, wantStart: -1012 * time.Millisecond},
		"long before the answer":  {sentAgo: 5 * time.Millisecond, grantAfter: -2 * time.Second, wantInvalid: true},
		"a second later":          {sentAgo: time.Second, grantAfter: 900 * time.Millisecond, wantStart: 889 * time.Millisecond},
		"a clock set back":        {sentAgo: time.Second, grantAfter: -time.Hour, wantInvalid: true},
		"a clock set ahead":       {sentAgo: time.Second, grantAfter: time.Hour, wantInvalid: true},
		"news that is too late":   {sentAgo: time.Minute, grantAfter: time.Second, wantInvalid: true},
		"a machine that slept on": {sentAgo: time.Second, grantAfter: 10 * time.Second, wantInvalid: true},
	} {
		sent := now.Add(-c.sentAgo)
		got, ok := passed(fmt.Sprintf("1 77 10000 %d", server.Add(c.grantAfter).UnixMicro()), want, sent, server)
		switch {
		case ok == c.wantInvalid:
			t.Errorf("%s: it counts: %v", name, ok)
		case ok && (got.TTL != want.TTL || got.Token != 77 || !got.Start.Equal(sent.Add(c.wantStart))):
			t.Errorf("%s: token %d for %v from %v after it was asked for, want 77 for 10 s from %v", name, got.Token, got.TTL, got.Start.Sub(sent), c.wantStart)
		}
	}
}

// A hold begins with a message only if that grants the whole TTL, and is recent and still valid.
func TestWaiterAsksAgainAfterAShortOrOldGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := time.UnixMicro(1_800_000_000_000_000)
		for _, c := range []struct {
			asked, passed, age time.Duration
			wantTrusted        bool
		}{
			{asked: 10 * time.Second, passed: 10 * time.Second, age: 1900 * time.Millisecond, wantTrusted: true},
			{asked: 10 * time.Second, passed: 10 * time.Second, age: 2100 * time.Millisecond},
			{asked: 10 * time.Second, passed: 2 * time.Second},
			{asked: time.Second, passed: time.Second, wantTrusted: true},
			{asked: time.Second, passed: time.Second, age: time.Second},
		} {
			message := fmt.Sprintf("1 77 %d %d", c.passed.Milliseconds(), server.UnixMicro())
			if _, trusted := passed(message, newLease("k", c.asked), time.Now().Add(-c.age), server); trusted != c.wantTrusted {
				t.Errorf("%+v: trusted: %v", c, trusted)
			}
		}
	})
}

// No message in an inbox can grant more than a real hand-off does.
func FuzzNews(f *testing.F) {
	for _, s := range []string{"1 77 10000 1800000000000000", "1 77 2000 1800000000000000", "1 77 99999999999 1", "2 77 2000 1", "1 -1 2000 1", "", "1 0 0 0", strings.Repeat("9", 30) + " 1 1 1"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, message string) {
		now := time.Now()
		got, ok := passed(message, newLease("k", 10*time.Second), now.Add(-time.Second), time.UnixMicro(1_800_000_000_000_000))
		if ok && (got.TTL != 10*time.Second || got.Token < 0 || got.Token > backend.MaxToken || got.Start.After(time.Now())) {
			t.Errorf("%q gives token %d for %v from %v", message, got.Token, got.TTL, got.Start)
		}
	})
}
