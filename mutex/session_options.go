package mutex

import (
	"math"
	"time"

	"github.com/distmutex/distmutex/retry"
)

// Options sets how the locks of a session are held and waited for. Nil, and zero in any field,
// mean a good default. LockOptions sets some of them for one lock.
type Options struct {
	// TTL is the term of a lease: how long a key stays locked after its holder
	// died. It is renewed until Unlock, so a long job needs no long term. Whole
	// milliseconds, from backend.MinTTL to what the backend allows (backend.MaxTTLOf).
	// Default 10 s, or what the backend allows if that is less.
	TTL time.Duration

	// MaxHold bounds a hold, however well its renewals go, so that a holder
	// that hangs does not hang everybody. At least TTL. Default 1 h, or TTL if
	// that is more. Unlimited turns it off.
	MaxHold time.Duration

	// MinHold keeps the key locked for at least this long after Lock has returned, even if Unlock
	// comes earlier. Until then other callers, those of this session too, find it held. MinHold may
	// be longer than MaxHold, which only bounds the time until Unlock. A hold that is lost, also by
	// MaxHold, is not kept. Default 0.
	//
	// It is for a job that several hosts start by their own clocks, so set it on that job's lock
	// (Leased.With). The cookbook, doc/cookbook.md, says how long it has to be. Lead ignores the
	// MinHold of the session.
	//
	// Unlock and Close park the lease (backend.Parker), so the program may end after them. If
	// MinHold ends within the lease's last term, only a release frees the key on time: see Session.Close.
	// On a backend that can't park, the session renews the lease instead, and after the program has
	// ended the key stays locked for the backend's largest term at most. Report is told of that once.
	MinHold time.Duration

	// RenewEvery is the interval between renewals. Jitter shortens it by up to 10 %. At least 1 ms
	// and less than the validity of a term. Default: a third of the validity. Negative: never renew,
	// so that a hold lasts one term at most.
	RenewEvery time.Duration

	// HandOver is the time for which goroutines of this session may pass one lease to each other
	// before they release it. Each has a token of its own, and most need no call of the backend. So
	// one session keeps other processes waiting for at most HandOver and one more hold, if the backend
	// wakes them. A process that polls can miss the moment of a release. A lease whose
	// holder Session.Inspect names is not passed on, and none is passed to a lock with another TTL.
	// Default 20 ms. Negative, or with MinHold: every Unlock releases the lease.
	//
	// It is also the time for which readers join the session's lease without a request, after the backend
	// has said that no writer waits.
	HandOver time.Duration

	// Linger is the time for which the session keeps the lease after an Unlock if none of its
	// goroutines waits, though not past HandOver. The next Lock or TryLock of the
	// session then needs no call of the backend. Meanwhile other processes find the
	// key held; if this process dies, until the end of the term. At most HandOver,
	// and not together with MinHold. Default 0: Unlock releases the lease.
	//
	// It is for a key that one process locks again and again while others want it
	// now and then.
	Linger time.Duration

	// AsyncUnlock makes Unlock and Do return without waiting for the server, which saves the caller
	// one of a lock's two round trips. The session releases the lock in the background, and Close
	// waits for that, so close the session before the program ends.
	//
	// Unlock still returns a loss that the holder knows of. A loss that only the release finds, or a
	// release that fails for a whole term, goes to Report. For a moment other processes, and Inspect,
	// may find the key held. This session's next Lock or TryLock of it waits for the release instead.
	// Unlock waits as usual if the lock has a MinHold, or if 256 releases are under way.
	AsyncUnlock bool

	// Patience limits the time that a Lock without a deadline waits for a lock server that
	// is unavailable (backend.ErrUnavailable): it restarts, fails over, or can't be reached. It
	// counts from the beginning of the outage for all locks of the session, so during a long
	// outage each Lock fails after one attempt. An outage of one shard of a Redis cluster, or one
	// of known length, such as a quarantine, counts for each key apart. Default 45 s, since a
	// brand-new quorum grants nothing for 32 s, and sentinels take 30 s to replace a primary.
	// Negative: no Lock waits for a server, and none of its calls is sent again.
	Patience time.Duration

	// MaxInFlight limits the calls that the session has under way at the store, so that a backlog stays
	// in the process, where renewals can pass it. By default the limit is at least 128, grows with the
	// store's throughput, and falls only while renewals come late. That does not protect a session from the
	// requests of other processes. If they can overload a small store, fix the limit in each of them at
	//
	//	the store's requests a second × the shortest TTL in seconds ÷ (20 × the number of processes)
	//
	// and at least 1. A limit of n renews 3n locks with that TTL; doc/limits.md has all conditions of the rule.
	// Negative: no limit. That suits a slow or distant store with capacity to spare, but an overload then
	// costs held locks.
	//
	// At the limit a new lock waits as for an unavailable server, or fails with ErrBacklog. Renewals
	// wait only for that many other renewals, and the releases of calls that gave up only for each other.
	// Unlock, and waiting in the store's queue, don't count.
	//
	// On SQL, Kubernetes and S3, where a call takes several requests, the same limit applies to those.
	// It gives a backend no more connections.
	MaxInFlight int

	// Wait is for backends without their own way of waiting (backend.Waiter). All backends of distmutex
	// have one, and on them Wait applies only if that way fails. So limit a Lock by its context, not by Wait.
	//
	// Wait chooses the pauses between the attempts of a Lock that finds the key held. If the policy
	// stops, Lock returns ErrHeld. The default is full jitter that grows from 5 ms to 250 ms and never
	// stops. While the same holder keeps the lock, the default adds a tenth of the time that Lock has
	// waited for that holder, up to a pause of one second.
	Wait retry.Policy

	// Label names the holder for Session.Inspect: a job, a release or an address, say. It is stored
	// on the server beside the host's name, the process ID and the program's name, for all who may
	// read there. At most 256 bytes. Default: none.
	Label string

	// Report gets the errors that no call can return:
	//
	//   - that a hold has reached MaxHold (a *LostError), or that its Unlock is missing (ErrNotUnlocked);
	//   - of a Locker, that the hold was lost, that its release was not confirmed, or why its Lock
	//     has to try again;
	//   - of Lead and Follow, that the server is unavailable or the leader has lost its lock;
	//   - with AsyncUnlock, that a release has failed;
	//   - that MinHold may end early, or has done so;
	//   - that a call has bypassed a layer, with a wrong result (backend.Resolve);
	//   - that the backend has panicked in a wait whose caller had given up;
	//   - that another process uses another n for a Semaphore;
	//   - whatever is given to a Reporter.
	//
	// When a fault of Lead, Follow, MinHold or a Reporter is over, it gets an error that is
	// ErrRecovered. It may be called concurrently, and from calls that Session.Close waits for, so
	// close the session from another goroutine. Default: slog.Error, and slog.Info for ErrRecovered.
	Report func(key string, err error)
}

// LockOptions sets options for one lock, group or semaphore: see Leased.With. The fields mean what
// those of Options do, and are checked in the same way. Zero in a field keeps the present value.
type LockOptions struct {
	TTL     time.Duration
	MinHold time.Duration // a lock that has one does not linger (Options.Linger)
	MaxHold time.Duration
	Label   string
}

// Unlimited is a MaxHold that never ends a hold.
const Unlimited time.Duration = math.MaxInt64

// The limits of one call. They are far above real use, and keep a mistake from exhausting memory.
const (
	MaxLocks      = 100_000 // keys of Session.All, and the weight of Semaphore.Acquire
	MaxCredential = 8 << 10 // bytes that Session.Import takes
)
