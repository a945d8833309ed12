package mutex

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/distmutex/distmutex/backend"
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
	// one session keeps other processes waiting for at most HandOver and one more hold. A lease whose
	// holder Session.Inspect names is not passed on, and none is passed to a lock with another TTL.
	// Default 20 ms. Negative, or with MinHold: every Unlock releases the lease.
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
	// outage each Lock fails after one attempt. Default 45 s, since a brand-new quorum grants
	// nothing for 32 s, and sentinels take 30 s to replace a primary. Negative: no Lock waits
	// for a server, and none of its calls is sent again.
	Patience time.Duration

	// Wait paces the attempts of a Lock that finds the key held, where the
	// backend does not offer a better way of waiting or that way fails. When it
	// says stop, Lock returns ErrHeld. Default: full jitter, growing from 5 ms
	// to 250 ms, for as long as Lock's context lasts.
	//
	// All backends of this module offer a better way. So this does not bound the
	// tries of a Lock there: its context does.
	Wait retry.Policy

	// Label names the holder for Session.Inspect: a job, a release or an address, say. It is stored
	// on the server beside the host's name, the process ID and the program's name, for all who may
	// read there. At most 256 bytes. Default: none.
	Label string

	// Report gets the errors that no call can return:
	//
	//   - of a Locker, that the hold was lost, that its release was not confirmed, or why its Lock
	//     has to try again;
	//   - of Lead and Follow, that the server is unavailable or the leader has lost its lock;
	//   - with AsyncUnlock, that a release has failed;
	//   - that MinHold may end early, or has done so;
	//   - that a call has bypassed a layer, with a wrong result (backend.Resolve);
	//   - that another process uses another n for a Semaphore;
	//   - whatever is given to a Reporter.
	//
	// When a fault of Lead, Follow, MinHold or a Reporter is over, it gets an error that is
	// ErrRecovered. It may be called concurrently, and from calls that Session.Close waits for, so
	// close the session from another goroutine. Default: slog.Error, and slog.Info for ErrRecovered.
	Report func(key string, err error)
}

var defaultWait = retry.FullJitter(5*time.Millisecond, 250*time.Millisecond)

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

// unbounded is Unlimited with room to add times to it.
const unbounded = Unlimited / 2

// The limits of one call. They are far above real use, and keep a mistake from exhausting memory.
const (
	MaxLocks      = 100_000 // keys of Session.All, and the weight of Semaphore.Acquire
	MaxCredential = 8 << 10 // bytes that Session.Import takes
)

// settings are the options of a session or of one lock. They never change.
type settings struct {
	Options                  // with defaults
	given      Options       // as the user set them
	maxTTL     time.Duration // the backend's largest term
	reader     bool          // of the readers of an RWMutex
	err        error         // an *InvalidError if the options are not valid
	ownMinHold bool          // MinHold was set for this lock, and not for the session
}

func newSettings(given Options, maxTTL time.Duration) *settings {
	o := &settings{Options: given, given: given, maxTTL: maxTTL}
	o.TTL = cmp.Or(o.TTL, min(10*time.Second, maxTTL))
	o.MaxHold = min(cmp.Or(o.MaxHold, max(time.Hour, o.TTL)), unbounded)
	o.MinHold = min(o.MinHold, unbounded)
	o.HandOver = cmp.Or(o.HandOver, 20*time.Millisecond)
	o.Patience = cmp.Or(o.Patience, 45*time.Second)
	if o.Wait == nil {
		o.Wait = defaultWait
	}
	if o.Report == nil {
		o.Report = logReport
	}
	o.err = cmp.Or(backend.ValidateTTL(o.TTL), o.check())
	return o
}

// with returns the settings with the fields that are set in own.
func (o *settings) with(own LockOptions) *settings {
	given := o.given
	given.TTL = cmp.Or(own.TTL, given.TTL)
	given.MinHold = cmp.Or(own.MinHold, given.MinHold)
	given.MaxHold = cmp.Or(own.MaxHold, given.MaxHold)
	given.Label = cmp.Or(own.Label, given.Label)
	if given.MinHold > 0 {
		given.Linger = 0
	}
	next := newSettings(given, o.maxTTL)
	next.ownMinHold = o.ownMinHold || own.MinHold != 0
	return next
}

// withDefaults is with, but what the user has set comes first.
func (o *settings) withDefaults(defaults LockOptions) *settings {
	if o.given.MinHold != 0 {
		defaults.MinHold = 0
	}
	return o.with(defaults).with(LockOptions{TTL: o.given.TTL, MaxHold: o.given.MaxHold, Label: o.given.Label})
}

// forLeader returns the settings of Lead. A session's MinHold is meant for its jobs: it would keep
// everybody from leading after an orderly shutdown.
func (o *settings) forLeader() *settings {
	leader := o.withDefaults(LockOptions{MaxHold: Unlimited})
	if !leader.ownMinHold {
		leader.MinHold, leader.given.MinHold = 0, 0
	}
	return leader
}

// auxiliary returns the settings for a lock that a semaphore takes for itself.
func (o *settings) auxiliary(label string) *settings {
	aux := *o
	aux.MinHold, aux.Label = 0, label
	return &aux
}

func (o *settings) check() error {
	validity := validityOf(o.TTL)
	switch {
	case o.TTL > o.maxTTL:
		return invalid("TTL", "is %v, more than the %v that the backend allows. "+
			"A lock is renewed, so a long job needs no long term", o.TTL, o.maxTTL)
	case o.MaxHold < o.TTL:
		return invalid("MaxHold", "is %v, less than TTL, %v", o.MaxHold, o.TTL)
	case o.MinHold < 0:
		return invalid("MinHold", "is %v, and must not be negative", o.MinHold)
	case o.MinHold > o.TTL && o.RenewEvery < 0:
		return invalid("MinHold", "is %v, more than TTL, %v, but RenewEvery forbids renewals", o.MinHold, o.TTL)
	case o.Linger < 0:
		return invalid("Linger", "is %v, and must not be negative", o.Linger)
	case o.Linger > max(o.HandOver, 0):
		return invalid("Linger", "is %v, more than HandOver, %v", o.Linger, o.HandOver)
	case o.Linger > 0 && o.MinHold > 0:
		return invalid("Linger", "is %v, but a lease with MinHold is never passed on", o.Linger)
	case len(o.Label) > 256:
		return invalid("Label", "has %d bytes, more than 256", len(o.Label))
	case o.RenewEvery > 0 && o.RenewEvery < time.Millisecond:
		return invalid("RenewEvery", "is %v, less than %v", o.RenewEvery, time.Millisecond)
	case o.RenewEvery >= validity:
		return invalid("RenewEvery", "is %v, not less than the validity of a term, %v", o.RenewEvery, validity)
	}
	return nil
}

func invalid(field, format string, args ...any) error {
	return &backend.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}
