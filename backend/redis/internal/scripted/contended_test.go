package scripted

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestContendedKeyFollowsTheServersClockUntilItIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := contendedKeys{life: contentionLife}
		serverTime := time.Now().Add(time.Hour)
		c.noteClock("hot", serverTime)
		c.noteWait("no clock")

		time.Sleep(contentionLife / 2)
		if got, want := c.serverNow("hot"), serverTime.Add(contentionLife/2).UnixMicro(); got != want {
			t.Errorf("the clock shows %d, want %d", got, want)
		}
		if !c.hadRecentWaiter("no clock") || c.serverNow("no clock") != 0 {
			t.Error("a wait must show contention, and no clock")
		}
		if c.hadRecentWaiter("hot") {
			t.Error("a refused try counts as a wait")
		}
		if c.hadRecentWaiter("calm") || c.serverNow("calm") != 0 {
			t.Error("another key counts as contended")
		}

		time.Sleep(contentionLife / 2)
		if c.hadRecentWaiter("no clock") || c.serverNow("hot") != 0 {
			t.Error("the key still counts as contended")
		}
	})
}

// The server time from a slow reply must not be cached. A queue ticket made from it would be
// backdated, and would overtake callers that arrived earlier.
func TestServerTimeIsCachedOnlyFromAFastGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := contendedKeys{life: contentionLife}
		start := time.Now()
		time.Sleep(maxGrantRoundTrip)
		c.noteGrant("k", start, start)
		if c.serverNow("k") == 0 {
			t.Error("a prompt grant shows no clock")
		}
		time.Sleep(time.Millisecond)
		c.noteGrant("k", start, start)
		if c.serverNow("k") != 0 {
			t.Error("a slow grant shows the clock")
		}
	})
}

func TestContendedKeysAreBounded(t *testing.T) {
	c := contendedKeys{life: time.Hour}
	for i := range 3 * maxContendedKeys {
		key := strconv.Itoa(i)
		c.noteWait(key)
		if !c.hadRecentWaiter(key) || len(c.keys) > maxContendedKeys {
			t.Fatalf("after key %d: it is known: %t, and %d keys are kept", i, c.hadRecentWaiter(key), len(c.keys))
		}
	}
}
