package redis

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestContendedKeyFollowsTheServersClockUntilItIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := contendedKeys{life: contendedFor}
		serverTime := time.Now().Add(time.Hour)
		c.note("hot", serverTime)
		c.note("no clock", time.Time{})

		time.Sleep(contendedFor / 2)
		if got, want := c.now("hot"), serverTime.Add(contendedFor/2).UnixMicro(); got != want {
			t.Errorf("the clock shows %d, want %d", got, want)
		}
		if !c.has("no clock") || c.now("no clock") != 0 {
			t.Error("a reply without a time must show contention, and no clock")
		}
		if c.has("calm") || c.now("calm") != 0 {
			t.Error("another key counts as contended")
		}

		time.Sleep(contendedFor / 2)
		if c.has("hot") || c.now("hot") != 0 {
			t.Error("the key still counts as contended")
		}
	})
}

func TestContendedKeysAreBounded(t *testing.T) {
	c := contendedKeys{life: time.Hour}
	for i := range 3 * maxContended {
		key := strconv.Itoa(i)
		c.note(key, time.Now())
		if !c.has(key) || len(c.readings) > maxContended {
			t.Fatalf("after key %d: it is known: %t, and %d keys are kept", i, c.has(key), len(c.readings))
		}
	}
}
