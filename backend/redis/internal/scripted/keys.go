package scripted

import (
	"cmp"
	"crypto/fips140"
	"crypto/sha1"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
)

// lockOfSideKey is the inverse of SideKey. It returns false if SideKey can't have made the name.
func lockOfSideKey(kind, name string) (key string, ok bool) {
	tag, key, _ := strings.Cut(strings.TrimPrefix(name, server.SidePrefix+kind+"\x00{"), "}\x00")
	key = cmp.Or(key, tag)
	return key, backend.ValidateKey(key) == nil && server.SideKey(kind, key) == name
}

func counterKey(key string) string     { return server.SideKey("token", key) }
func tombstonesKey(key string) string  { return server.SideKey("dead", key) }
func handoffKey(key string) string     { return server.SideKey("line", key) }
func ticketQueueKey(key string) string { return server.SideKey("queue", key) }
func turnKey(key string) string        { return server.SideKey("turn", key) }
func clockQueueKey(key string) string  { return server.SideKey("waiters", key) }
func clockTurnKey(key string) string   { return server.SideKey("next", key) }
func holderKey(key string) string      { return server.SideKey("holder", key) }
func parkKey(key string) string        { return server.SideKey("park", key) }
func readersKey(key string) string     { return server.SideKey("holders", key) }
func gapKey(key string) string         { return server.SideKey("gap", key) }

// insideQueueChannel and outsideQueueChannel name channels that carry no messages. Waiters
// subscribe to them in addition to WakeChannel, so that lua/lib/listeners.lua can count the
// listeners inside and outside the ticket queue. Their names begin with the name of WakeChannel, so
// a user needs no further channel pattern.
func insideQueueChannel(key string) string  { return server.WakeChannel(key) + "\x00inside" }
func outsideQueueChannel(key string) string { return server.WakeChannel(key) + "\x00outside" }

// A token counter outlives the last lease of its key by one of these times, and the server's clock
// then takes its place.
const (
	// ShortCounterLife is enough if the guard keeps a floor for the case that the clock is set back.
	ShortCounterLife = 5 * time.Minute

	// LongCounterLife is for servers without a floor, and for tokens that are ahead of the clock
	// (lua/lib/counter.lua).
	LongCounterLife = 24 * time.Hour
)

// counterLifeStep is the unit of a counter's life. It is part of the stored format.
const counterLifeStep = 30 * time.Second

// counterLife returns by how much a token counter outlives its lock at least, in whole steps.
func (s *Protocol) counterLife() time.Duration {
	life := LongCounterLife
	if s.Checker != nil && s.Checker.KeepsFloor() {
		life = ShortCounterLife
	}
	// Clients of earlier releases accept a token that lags the clock by a quarter of MaxTTL.
	life = max(cmp.Or(s.CounterLife, life), s.MaxTTL/4+counterLifeStep)
	return (life + counterLifeStep - 1).Truncate(counterLifeStep)
}

// counterArg is a script's argument that has counterLife and some more time, in milliseconds. It is
// computed when it is written, since the guard may find that the server keeps no floor, and then
// repeats the script.
type counterArg struct {
	protocol *Protocol
	more     time.Duration
	buf      [10]byte // saves MarshalBinary an allocation
}

func (a *counterArg) millis() int64  { return (a.protocol.counterLife() + a.more).Milliseconds() }
func (a *counterArg) String() string { return strconv.FormatInt(a.millis(), 10) }

func (a *counterArg) MarshalBinary() ([]byte, error) {
	return strconv.AppendInt(a.buf[:0], a.millis(), 10), nil
}

func (s *Protocol) counterLifeArg() *counterArg { return &counterArg{protocol: s} }

// counterTerm returns for how long a counter is kept if owner holds its lock for term. That includes
// the owner's offset, by which Inspect, Revoke and waiters see that the counter belongs to this hold:
// see lua/lib/offset.lua.
func (s *Protocol) counterTerm(owner string, term time.Duration) *counterArg {
	sum := hashOwner(owner)
	offset := time.Duration(int(sum[0])<<16|int(sum[1])<<8|int(sum[2])) * time.Millisecond
	return &counterArg{protocol: s, more: term + offset%counterLifeStep}
}

// hashOwner returns the SHA-1 of an owner, since scripts have no other hash function.
func hashOwner(owner string) (sum [sha1.Size]byte) {
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(owner)) })
	return sum
}
