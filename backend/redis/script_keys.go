package redis

import (
	"cmp"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// sideKey returns the name of a key that stores something about a lock, such as its token counter. The name has a
// version, so that different releases of this package can run at the same time, and a NUL, which no lock's key has.
// The name also has the hash tag of the lock's key, or the whole key as its tag, so that a cluster stores both in
// one slot. A key with '}' but without a tag can't be a tag; a number of the same slot is used in its place.
func sideKey(kind, key string) string {
	tag := key
	rest := ""
	if t, ok := hashTag(key); ok {
		tag = t
		rest = key
	} else if strings.Contains(key, "}") {
		tag = slotTag(key)
		rest = key
	}
	return "distmutex:1:" + kind + "\x00{" + tag + "}\x00" + rest
}

// sidePrefix begins the names of all side keys of a kind.
func sidePrefix(kind string) string { return "distmutex:1:" + kind + "\x00" }

// lockOfSideKey is the inverse of sideKey. It returns false if sideKey can't have made the name.
func lockOfSideKey(kind, name string) (key string, ok bool) {
	tag, key, _ := strings.Cut(strings.TrimPrefix(name, sidePrefix(kind)+"{"), "}\x00")
	key = cmp.Or(key, tag)
	return key, backend.ValidateKey(key) == nil && sideKey(kind, key) == name
}

func counterKey(key string) string     { return sideKey("token", key) }
func tombstonesKey(key string) string  { return sideKey("dead", key) }
func handoffKey(key string) string     { return sideKey("line", key) }
func ticketQueueKey(key string) string { return sideKey("queue", key) }
func turnKey(key string) string        { return sideKey("turn", key) }
func waitersKey(key string) string     { return sideKey("waiters", key) }
func nextKey(key string) string        { return sideKey("next", key) }
func holderKey(key string) string      { return sideKey("holder", key) }
func parkKey(key string) string        { return sideKey("park", key) }
func readersKey(key string) string     { return sideKey("holders", key) }
func gapKey(key string) string         { return sideKey("gap", key) }
func wakeChannel(key string) string    { return sideKey("wake", key) }

// These two channels have no messages. Waiters subscribe to them beside wakeChannel, so that lua/lib/listeners.lua
// can count who listens from inside the ticket queue, and who from outside. Their names begin with that of wakeChannel,
// so a user needs no further channel pattern.
func insideChannel(key string) string  { return wakeChannel(key) + "\x00inside" }
func outsideChannel(key string) string { return wakeChannel(key) + "\x00outside" }

// inboxPrefix begins the name of the channel for messages to a single process.
const inboxPrefix = "distmutex:1:wake:"

// heldCounterMargin is the time by which a token counter outlives the last lease of its key. After the counter has
// expired, the servers' clocks keep tokens increasing, unless they are set back by heldCounterMargin
// minus a quarter of MaxTTL. A release may shorten it: see Options.CounterLife.
const heldCounterMargin = 24 * time.Hour
