package mutex

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// holderCheckTimeout limits the Inspect with which a scheduled job checks for a holder. The job
// checks before it waits out a quarantine, a period in which the store grants no locks.
const holderCheckTimeout = time.Second

// ForJob returns the same mutex for one run of a scheduled job. Its TryLock and TryHold wait out an
// outage of known length, such as a quarantine, but no other outage. A quarantine may begin with
// the first attempt to lock, so a job that did not wait would run on no host.
//
// It is for a library whose scheduler locks and unlocks in separate calls. Other programs use
// TryDo.
func (l *Leased) ForJob() *Leased { return &Leased{s: l.s, key: l.key, opts: l.opts.forJob()} }

// try makes one attempt to lock. Only the try of a scheduled job waits: see ForJob.
func (l *Leased) try(ctx context.Context, kind holdKind) (*Hold, error) {
	r := request{key: l.key, opts: l.opts, waits: acquire.ForNothing, kind: kind}
	h, err := l.s.lock(ctx, r)
	if err == nil || !l.opts.scheduled || backend.UnavailableFor(err) <= 0 || l.s.opts.Patience < 0 {
		return h, err
	}
	// A store in quarantine refuses held and free keys alike, so check for a holder now. A holder
	// is already running the job, and may have released the key when the quarantine ends. This host
	// would then run the job again.
	if l.showsHolder(ctx) {
		return nil, fail.WithKey("lock", l.key, ErrHeld)
	}
	r.waits = acquire.ForServer
	return l.s.lock(ctx, r)
}

// showsHolder reports whether the store says that the lock is held.
func (l *Leased) showsHolder(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, holderCheckTimeout)
	defer cancel()
	seen, err := l.s.Inspect(ctx, l.key)
	return err == nil && seen.Held
}
