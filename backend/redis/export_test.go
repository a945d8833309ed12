package redis

import (
	"log/slog"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/wake"
)

// OwnerStates is the number of owners of whom a request may still reach the server.
func (b *Backend) OwnerStates() int {
	b.server.owners.mu.Lock()
	defer b.server.owners.mu.Unlock()
	return len(b.server.owners.states)
}

// Listening reports whether the subscription of a key is confirmed, on whichever server has it.
// With the protocol handoff, there must also be a waiter.
func (b *Backend) Listening(key string) bool {
	subscriber, err := b.server.subscribers.forKey(key)
	if err != nil {
		return false
	}
	if _, ok := b.protocol.(*handoff); ok {
		waiters, live := subscriber.Waiters(subscriber.Inbox)
		return live && waiters > 0
	}
	_, live := subscriber.Waiters(wakeChannel(key))
	return live
}

// What tests look for on a server.
var (
	CounterKey     = counterKey
	TombsKey       = tombstonesKey
	WakeChannel    = wakeChannel
	OutsideChannel = outsideChannel
	HandoffKey     = handoffKey
	TicketQueueKey = ticketQueueKey
	WaitersKey     = waitersKey
	NextKey        = nextKey
	TurnKey        = turnKey
	ParkKey        = parkKey
	HolderKey      = holderKey
	ReadersKey     = readersKey
	GapKey         = gapKey
	SourceKey      = sourceKey // where Tokens counts
	Slot           = hashSlot
	KeySlot        = keySlot
)

// Unawaited is before the owner of a lock for which nobody waits.
const Unawaited = unawaitedMark

// SetHeartbeat has the subscription checked more often. Before the first Wait only.
func (b *Backend) SetHeartbeat(d time.Duration) { b.server.subscribers.main.Heartbeat = d }

// CopyOf makes b hear what a is told, as a copy of its process does. Before the first
// Wait only.
func (b *Backend) CopyOf(a *Backend) {
	b.server.subscribers.main.Inbox = a.server.subscribers.main.Inbox
}

// Passed reads a message that passes a lock on, and says what it is worth.
func Passed(message string, want backend.Lease, sent, read time.Time) (backend.Lease, bool) {
	return parseGrant([]wake.Message{{Text: message}}).lease(want, sent, read)
}

// UseTicketQueue makes b a node of a quorum as far as queues go. Before its first
// call only.
func (b *Backend) UseTicketQueue() { b.protocol = ticketQueue{scripted{server: b.server}} }

// TurnLife is how long a turn lasts by default.
const TurnLife = turnLife

// SetTurnLife sets for how long b reserves a lock for a waiter. Before its first call only.
func (b *Backend) SetTurnLife(d time.Duration) { b.server.turnLife = d }

// SetTurnLife sets for how long q reserves a lock for a waiter. Before its first call only.
func (q *Quorum) SetTurnLife(d time.Duration) {
	for _, b := range q.nodes {
		b.server.turnLife = d
	}
}

// SetContendedFor sets for how long a key counts as contended. Before the first call only.
func (b *Backend) SetContendedFor(d time.Duration) { b.server.contended.life = d }

// Entry is the entry of a ticket of q in the queues.
func (q *Quorum) Entry(ticket string) string {
	return ticket + " " + q.nodes[0].server.subscribers.main.Inbox
}

// LogNodes logs what becomes of the servers of a quorum, until the end.
func LogNodes(log *slog.Logger, next func(backend.NodeState)) (note func(backend.NodeState), end func()) {
	l := newNodeLog(log, next, func() bool { return false })
	return l.note, l.close
}

// The files in the folder lua: with what they include, as they are written, and the step between.
var (
	Lua          = loadLua
	LuaFile      = luaFile
	WithIncludes = expandIncludes
)

// ValuesOf returns the status and the fields of a script's reply.
var ValuesOf = valuesOf

// Scripts are the texts of all scripts that are the same for every server.
func Scripts() (texts []string) {
	for _, s := range []script{
		acquireScript, renewScript, releaseScript, waitScript, passScript, joinScript, reserveScript, enqueueScript,
		clockScript, reachScript, parkScript, describeScript, inspectScript, revokeScript, transferScript,
		readScript, leaveScript, reopenScript, renewReaderScript, renewApartScript, describeReaderScript,
	} {
		texts = append(texts, s.text)
	}
	return texts
}

// ScriptsForMany are the texts of the scripts for many locks.
func ScriptsForMany() []string {
	return []string{acquireManyScript.text, renewManyScript.text, releaseManyScript.text}
}

// ForgetOwners drops what b knows of requests that may still arrive.
func (b *Backend) ForgetOwners() { b.server.owners.dropAll() }

// AlwaysShare sends acquires, renewals and releases to the scripts for many locks, however few they are.
// Before the first call only.
func (b *Backend) AlwaysShare() {
	b.server.AlwaysBusy = true
	b.server.unsharded = true
}

// AlwaysBusy makes b act as if many goroutines were calling. Before the first call only.
func (b *Backend) AlwaysBusy() { b.server.AlwaysBusy = true }

// Requests is the number of requests in pipelines.
func (b *Backend) Requests() int { return b.server.Requests() }

// ClosedConns counts the connections that were closed so far.
func (b *Backend) ClosedConns() uint32 { return b.server.ClosedConns() }

// FirstNode is the backend of the first server.
func (q *Quorum) FirstNode() *Backend { return q.nodes[0] }
