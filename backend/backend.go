package backend

import (
	"context"
	"time"
)

// Token orders the holds of one key. If one hold was granted before another was requested, the
// earlier hold has the smaller token. No two holds share a token, and gaps are normal. Zero means
// that the hold is not fenced. The largest token is MaxToken.
//
// A resource that refuses a token smaller than the largest it has seen is safe from a holder that
// was paused past its lease (M. Kleppmann, "How to do distributed locking", 2016).
type Token int64

// Lease is one attempt to hold a key, and the hold that results from it.
type Lease struct {
	// Key names what is locked: 1 to MaxKey bytes without NUL.
	Key string

	// Owner is a secret that identifies one attempt at one Backend: at least one byte, and not
	// necessarily UTF-8. The server uses it to recognize a repeated Acquire, and to release only
	// this attempt's lease. Anyone who knows it can release the lease, so it never appears in logs,
	// spans or errors.
	Owner string

	// TTL is the term: how long the lease lasts. In a call it is the term asked for. In the result
	// of Acquire and Wait it is the term granted, which may be shorter. A server may free the key
	// after the end of the term, never before. It is a whole number of milliseconds from MinTTL to
	// MaxTTL.
	TTL time.Duration

	// Token is the grant's token. In a call of Acquire it is a floor, or lower bound: the grant has
	// at least this token, whether the key was free or the owner held it already.
	Token Token

	// First is the lowest token in the range of tokens that belongs to this lease. The range ends
	// with Token, and no earlier hold had any token in it. Zero means that the range contains only
	// Token. Acquire sets First in its result; in an argument, First is ignored.
	//
	// A session reserves many tokens at once by passing a floor in Token, so that its goroutines
	// can pass the lock to each other without a request. First proves that no other owner had one
	// of those tokens. A lease that is still valid would not prove it, since a key can be deleted
	// by hand. A backend may always return zero.
	First Token

	// Start is the local time from which the term counts. The caller sets it once for an attempt,
	// just before the first request. Repeating the call does not move it, and so does not prolong
	// validity. Only the Acquire that follows a hint from Wait has a new Start. Zero means the
	// moment of the call.
	//
	// In a call of Renew, Start is when this renewal began. In a call of Release, it is the Start
	// of the last grant or renewal. Backends whose tokens follow the time use its wall clock
	// reading as a hint.
	Start time.Time

	// Ticket is the caller's place in the queue of waiters, which it keeps over all of its
	// attempts. Only the backend gives it a meaning. It is empty if the caller has no place yet, or
	// wants none.
	Ticket string

	// Reader asks for a lease that other readers may hold at the same time. It is the same in all
	// calls of one Owner, and those calls work whether or not the grant was shared. A backend that
	// ignores it grants an exclusive lease, which is safe.
	//
	// A shared lease differs from an exclusive one only in this:
	//
	//   - It excludes every lease that is not shared, and no other. Each has its own term.
	//   - Acquire refuses a new reader with ErrHeld while a writer waits, and if the backend has no
	//     room for it. A backend that can't see every waiter may also do so now and then, to leave
	//     a gap.
	//   - When a writer has left, the readers that are next in the queue all get the key.
	//   - Its token serves Release and Revoke, and fences nothing. Readers may have the same one,
	//     and a floor may be ignored. The token of a later exclusive lease is larger.
	//   - While others read, Release answers for a reader that has left as it does for a free key.
	//   - Describe may store nothing. [ValidatePark] and [ValidateTransfer] refuse a reader.
	Reader bool

	// Shared is true in the result of Acquire and Wait if they have granted a shared lease to a
	// reader. It is false in their argument, so a backend that does not support readers never
	// returns true.
	//
	// When a writer gets ErrHeld, Shared means that readers hold the key. A writer that can't use
	// Wait then knows that it has to stop new readers itself.
	Shared bool
}

// Backend grants leases. Its methods may be called concurrently, but calls for the same Owner never
// overlap: each begins after the previous call has returned.
//
// Each method returns within milliseconds after ctx ends, whatever the network does. Its error then
// wraps ctx.Err(), and its outcome is unknown. A request that is still in flight takes effect
// before any later call for the same Owner, or never. The request of a Renew or a Park may come
// later, if all that it can do then is to lengthen a lease that this Owner still holds. (Park is an
// optional call that keeps a key locked without renewals: see [Parker].)
//
// A call that is sent twice, after a lost reply or by a client library's retry, has the same effect
// and the same answer as one call.
//
// Package mutex never changes a string that it has passed, but a direct caller may reuse the buffer
// behind a string. So the backends and layers of distmutex copy any string that they still need
// after a call has returned ([Lease.Clone]).
type Backend interface {
	// Acquire makes one attempt and never waits for a holder. It returns want with the TTL and the
	// Token of the grant.
	//
	// If want.Owner holds the key already, Acquire grants it again: the term starts anew but is
	// never shortened. While the owner's lease is valid ([Lease.Until]), the token changes only if
	// want.Token is larger. Later the grant may have a larger token, even if the key has stayed
	// locked or parked for this owner, since a quorum can't always tell that from a new grant.
	//
	// A backend reaches every floor up to MaxToken. One without tokens refuses a floor with an
	// *InvalidError, and grants nothing.
	//
	// ErrHeld is definite: another owner holds the key, and the attempt leaves nothing behind
	// except want.Ticket's place in the queue. The lease that is returned with ErrHeld may contain
	// the holder's token, and the rest of its term or park as TTL.
	//
	// After ErrHeld the caller tries again with a new Owner. A backend may still be undoing
	// requests of the refused attempt, as a quorum does on its slow nodes, and that would free a
	// later grant to the same Owner. So until they are undone, it answers that Owner's Acquire with
	// ErrHeld, and its Renew with ErrLost.
	//
	// After any other error the caller repeats the same call or calls Release. Once it has called
	// Release, it never acquires with that Owner again, and the backend refuses or undoes an
	// Acquire that was sent before the Release and arrives after it.
	Acquire(ctx context.Context, want Lease) (Lease, error)

	// Renew starts the term of a held lease anew, counted from before the call. It also asserts the
	// lease's token, so that later grants stay above it. It grants all of held.TTL, whatever the
	// previous term was, or fails.
	//
	// ErrLost is definite: the lease no longer belongs to this owner. Renew never creates a key.
	Renew(ctx context.Context, held Lease) error

	// Release frees the key, atomically and only if this owner holds it. A caller may also release
	// a lease that it asked for and was never granted (its Token is zero). That undoes any grant
	// whose reply was lost, and gives up the place in the queue.
	//
	// If the key is free, Release returns nil until the end of held's term, since an earlier
	// Release must have freed it, and ErrLost after that. If another owner holds the key, it
	// returns ErrLost, even if an earlier Release freed it: the backend can't tell. With a zero
	// Token it returns nil in all these cases, since nothing was lost. [ReleaseAnswer] implements
	// this paragraph.
	//
	// If a release that was sent only once finds the key free, the backend should note that in its
	// [Receipt]. Otherwise Unlock can't report that the store has lost the key.
	Release(ctx context.Context, held Lease) error
}

// Waiter is an optional interface of a Backend, for waiting without polling.
type Waiter interface {
	// Wait returns when an Acquire of want has a chance. That is only a hint, and neither
	// correctness nor progress depends on it. Wait may return for no reason. If a wake-up can get
	// lost, it also returns after a time that the backend chooses.
	//
	// If the returned lease has a TTL, Wait has granted the key as Acquire does. Its Start, if set,
	// is the moment of the grant, and may be later than want's. Without a TTL the lease is a hint:
	// its Ticket is the caller's place in the queue for its next calls, and the Acquire that
	// follows has the same Owner.
	//
	// If a hint has a Key, the caller waited in a queue. If Wait returns an error and a Key,
	// another owner was seen holding the lock. A hint with Shared says that the backend can't keep
	// new readers behind the caller, so that a writer has to stop them as it does without Wait.
	//
	// A caller that gives up must release want, even after an error. With an error, Wait may return
	// a [RankTicket], so that a caller with short deadlines does not start at the end of the queue
	// each time.
	//
	// A client may have hundreds of Waits at once. They should not keep its other calls from the
	// store, as they do if each takes a connection from the pool that Renew needs: the process
	// would lose the locks that it holds.
	Wait(ctx context.Context, want Lease) (Lease, error)
}
