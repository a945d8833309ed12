package etcd

import (
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/distmutex/distmutex/backend"
)

// This file has the decisions on which exclusion and the order of tokens rest. They send nothing
// and read no clock.

// maxClockToken is a time in the year 2112. A clock beyond it is wrong, and would use up the tokens.
const maxClockToken = 1 << 52

// clockToken returns the token that a store which follows the clock would grant at now, or zero.
func clockToken(now time.Time) backend.Token {
	if now.Before(time.UnixMicro(0)) || now.After(time.UnixMicro(maxClockToken)) {
		return 0
	}
	return backend.Token(now.UnixMicro())
}

// nextToken returns the least token for the grant of the holder's entry.
func (v *view) nextToken() backend.Token {
	return max(v.first.token(), backend.Token(v.first.createRevision+v.offset))
}

// ownerMayKnowToken reports whether the owner may know e's token. If so, only the owner's own floor changes it.
// granted is the revision of creation of the entry that the owner was last granted.
func (e *entry) ownerMayKnowToken(granted int64) bool {
	return e.Token != 0 || e.createRevision == granted
}

// firstToken returns Lease.First for a grant that has changed the entry before to have token.
func firstToken(before *entry, told bool, token backend.Token) backend.Token {
	if told {
		return min(before.token()+1, token)
	}
	return token
}

// transferToken returns the token of the owner to whom the holder in v passes the lock.
func (v *view) transferToken(from, to backend.Lease) backend.Token {
	return max(v.nextToken()+1, from.Token+1, to.Token)
}

// offsetFor returns the offset that keeps later tokens above e's, or zero if that of v does.
func (v *view) offsetFor(e *entry) int64 {
	if offset := int64(e.token()) - e.createRevision; offset > v.offset {
		return offset
	}
	return 0
}

// termAt returns how much of the term want the entry's lease covers, age after it last began.
func (e *entry) termAt(age, want time.Duration) time.Duration {
	return min(want, (e.TTL.duration() - age).Truncate(time.Millisecond))
}

// isOnPark reports whether e is bound to its park, and not to its term.
func (e *entry) isOnPark() bool { return e.lease != e.Term }

// renewedFor returns e after a renewal for ttl. term is an etcd lease that lasts that long: e's own,
// or a new one. parkLeft is the rest of the park that e is bound to, if it is. The entry stays on
// that park only if the park outlasts the renewal.
func (e entry) renewedFor(ttl seconds, term leaseID, parkLeft seconds) entry {
	if !e.isOnPark() || parkLeft < ttl {
		e.lease = term
	}
	if term != e.Term {
		e.Term = term
		e.TTL = ttl
	}
	return e
}

// parkedFor returns e with park, a new etcd lease for d. left is the rest of the lease that e is
// bound to. The entry stays on its term if that outlasts the park.
func (e entry) parkedFor(d seconds, park leaseID, left seconds) entry {
	e.Park = park
	if left < d {
		e.lease = park
	}
	return e
}

// revoked returns e after a Revoke: without its park, and bound to the term that its owner relies on.
func (e entry) revoked() entry {
	e.Revoked = true
	e.Holder = nil
	e.Park = 0
	e.lease = e.Term
	return e
}

// noteWrite takes the result of a request that changes the owner's entry. After an answer, the entry
// has another revision than earlier requests expect.
func (a *attempt) noteWrite(err error, inFlight bool) {
	a.mustWrite = err != nil && (a.mustWrite || inFlight)
}

// needsWrite reports whether the owner's entry in v has to be written as next before a verb answers.
func (a *attempt) needsWrite(v *view, next *entry) bool {
	return *next != *v.own || v.offsetFor(next) != 0 || a.mustWrite
}

// cleanupPlan says what becomes of the things of an owner that has no entry any more.
type cleanupPlan struct {
	revoke     []leaseID // a late request could give these an entry
	reuseLease bool      // the lease of the term may serve another owner
	reuseSlot  bool      // so may the slot
}

// planCleanup decides that. holder is the lock's first entry, or nil. After a Revoke or a Transfer it
// is the owner's former entry: it still has the slot, and after a Revoke also the lease, which must
// neither end early nor be kept alive. The owner is marked as spent then, which stops late requests.
func (a *attempt) planCleanup(holder *entry) cleanupPlan {
	inUse := func(id leaseID) bool { return holder != nil && holder.lease == id }
	return cleanupPlan{
		revoke:     slices.DeleteFunc(slices.Clone(a.mustRevoke), inUse),
		reuseLease: a.lease.id != 0 && !inUse(a.lease.id) && !slices.Contains(a.mustRevoke, a.lease.id),
		reuseSlot:  a.slot != "" && (holder == nil || holder.key != a.slotKey()),
	}
}

// queue is the entries of one lock, the oldest first.
type queue []*entry

// holders returns the first entry, or all readers before the first entry that is no reader's.
func (q queue) holders() queue {
	n := slices.IndexFunc(q, func(e *entry) bool { return !e.isReader() })
	if n < 0 {
		return q
	}
	return q[:max(n, 1)]
}

// unrevoked leaves out the entries of revoked owners, and so the barriers.
func (q queue) unrevoked() queue {
	return slices.DeleteFunc(slices.Clone(q), func(e *entry) bool { return e.Revoked })
}

// readersToRevoke returns the readers that hold the lock if Revoke with token is meant for them, and
// otherwise nil. begun says that this call may have revoked some. The reader with the token may then
// have left, but a revoked one shows that no other hold has come in between.
func (q queue) readersToRevoke(token backend.Token, begun bool) queue {
	holders := q.holders()
	isMeant := func(e *entry) bool {
		if !e.isReader() {
			return false
		}
		revokedHere := begun && e.Revoked
		return e.shownToken() == token || revokedHere
	}
	if slices.ContainsFunc(holders, isMeant) {
		return holders
	}
	return nil
}

// keysAhead returns queueView.ahead from the answer to listAheadOp. That begins with e itself, unless e is a
// reader's. The result is nil if it begins with a later entry, and so may be incomplete.
func (e *entry) keysAhead(listed []*mvccpb.KeyValue) []string {
	switch {
	case len(listed) > 0 && listed[0].CreateRevision == e.createRevision:
		listed = listed[1:]
	case !e.isReader(), len(listed) > 0 && listed[0].CreateRevision > e.createRevision:
		return nil
	}
	keys := make([]string, len(listed))
	for i, kv := range listed {
		keys[i] = string(kv.Key)
	}
	return keys
}

// apply follows the deletions that a watch has reported. It returns false if the queue has to be read again.
func (qv *queueView) apply(events []*mvccpb.Event) bool {
	for _, event := range events {
		key := string(event.Kv.Key)
		i := slices.Index(qv.ahead, key)
		switch {
		case event.Kv.ModRevision <= qv.revision:
		case key == qv.own.key, !qv.atFront():
			return false
		case i < 0:
		default:
			e, _ := decodeEntry(event.PrevKv)
			if e == nil || e.createRevision > qv.own.createRevision {
				return false
			}
			qv.offsetIsStale = qv.offsetIsStale || qv.offsetFor(e) != 0
			qv.ahead = slices.Delete(qv.ahead, i, i+1)
		}
	}
	if qv.offsetIsStale && len(qv.ahead) <= 1 { // not earlier, or the whole front would read after each raise
		return false
	}
	if len(qv.ahead) == 0 {
		qv.first = qv.own
	}
	return true
}
