package cas_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// The records of this file were written at the beginning of a synctest bubble, and every later
// version has to read them. In each, the token is storedToken.
const storedToken = 946684800000001

// storedReaders has the format of commit 8b9103b. ann and bob read for a minute.
const storedReaders = `{"format":1,"nonce":"TJTGIVQAZMVGS2RS","token":946684800000001,"owner":"readers1.24MYI737L3LE2WQB",` +
	`"first":946684800000001,"term":{"stamp":"EM6OI6VDXMZZV5XG","length_ms":60000,"ends_us":946684860000001},` +
	`"holder":{"token":946684800000001,"by":{"label":"SZFeDX1LQC4wF9AQvBwOgw HAH6TTYAPRBW4XWU ea60 35d013ecb6701 ` +
	`gbY32PzSxtpjWeaWMROhFw 7XZOOF6XIFG5R6BF ea60 35d013ecb6701"},"shown":{"stamp":"","length_ms":0}}}`

func TestStoredReadersAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		c.server.put("read", []byte(storedReaders))
		for i, owner := range []string{"ann", "bob"} {
			wantRefused(t, c, "read")
			if seen, err := c.Inspect(t.Context(), "read"); seen.Readers != 2-i || seen.Token != storedToken || err != nil {
				t.Errorf("got %+v and %v, want %d readers with the stored token", seen, err, 2-i)
			}
			reader := backend.Lease{Key: "read", Owner: owner, TTL: time.Minute, Token: storedToken, Reader: true, Shared: true}
			wantErrorIs(t, "Renew", c.Renew(t.Context(), reader), nil)
			wantErrorIs(t, "Release", c.Release(t.Context(), reader), nil)
		}
		if got := mustAcquire(t, c, newLease("read", "writer", time.Second)); got.Token <= storedToken {
			t.Errorf("got the token %d, want one above %d", got.Token, storedToken)
		}
	})
}

// storedTurn is the record of the key "reserved", which is free, and reserved for the first waiter
// of its queue for 2 s. That queue is stored under storedQueueKey.
const (
	storedTurn = `{"format":1,"nonce":"47SFZMWOXNFOSBY2","token":946684800000001,"queue":["wNA8Ejng~35d013b37e001"],` +
		`"turn":{"stamp":"THBJCDHK7EJK2GNX","length_ms":2000,"ends_us":946684802000001},"retired":["~next 35d013b37e001"],"keep_us":946684860000000}`
	storedQueueKey = "distmutex-line/wNA8EjngGELXPPBGMUvcfQ"
)

// Both stored waiters are dead, so a new waiter gets the key when their turns have run out.
func TestStoredQueuesAndTurnsAreRead(t *testing.T) {
	for name, stored := range map[string]struct {
		entries string
		turns   time.Duration
	}{
		"commit 8b9103b":  {"~line gbY32PzSxt 35d013b37e001 35d013d01a380 d693i1Gr1K 35d013b37e002 35d013d01a380", 4 * time.Second},
		"commit 6083a70f": {"~line gbY32PzSxt:a 35d013b37e001 35d013d01a380 d693i1Gr1K:a 35d013b37e002 35d013d01a380", 2510 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				c := newCheckedClient(t, newFakeServer(fineClockResolution))
				c.server.put("reserved", []byte(storedTurn))
				c.server.put(storedQueueKey, []byte(`{"format":1,"nonce":"5X4GQXEC3TTA23RE","token":946684800000002,`+
					`"retired":["`+stored.entries+`"],"keep_us":946684830000000}`))

				wantRefused(t, c, "reserved")
				if seen, err := c.Inspect(t.Context(), "reserved"); seen.Held || seen.Waiting != 2 || err != nil {
					t.Errorf("got %+v and %v, want a free key with two waiters", seen, err)
				}
				got, err := c.Wait(t.Context(), newLease("reserved", "third", time.Minute))
				wantErrorIs(t, "Wait", err, nil)
				if waited := time.Since(began); got.Token <= storedToken || waited < stored.turns || waited > stored.turns+time.Second {
					t.Errorf("got the token %d after %v, want one above %d after about %v", got.Token, waited, storedToken, stored.turns)
				}
			})
		})
	}
}
