package lease

import (
	"math"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

// Unbounded is the largest MaxHold and MinHold. It leaves room to add times to it.
const Unbounded time.Duration = math.MaxInt64 / 2

// Policy says how a hold uses its lease. It has been validated, its defaults are filled in, and it
// never changes.
type Policy struct {
	TTL        time.Duration // the term that is asked for
	RenewEvery time.Duration // zero means a third of the validity, and negative means never
	MaxHold    time.Duration // a hold is lost after this time
	MinHold    time.Duration // the key stays locked this long, even after an earlier Unlock
	HandOver   time.Duration // how long after its grant a lease may be passed on; never if negative
	Linger     time.Duration // the time for which an unlocked lease waits for another hold
	Label      string        // describes the holder to the backend
	Reader     bool          // the lease is a reader's
}

// WorthHolding reports whether t has enough validity left to begin a hold.
func (p *Policy) WorthHolding(t Term, now clock.Moment) bool {
	left := t.validFor(now)
	return left > LossMargin && left >= p.minValidity(t)
}

// minValidity returns the validity that a hold needs at its beginning.
func (p *Policy) minValidity(t Term) time.Duration {
	if p.RenewEvery < 0 {
		return validityOf(p.TTL) / 2 // without renewals, the hold never gets more validity
	}
	return validityOf(t.Lease.TTL) / 4
}

// CoversMinHold reports whether t would keep the key locked for long enough if the process crashed
// now: for all of MinHold, or for most of a TTL if that is less.
func (p *Policy) CoversMinHold(t Term, now clock.Moment) bool {
	left := t.endsAt(now) - now.At
	return left >= min(p.MinHold, p.TTL/8*7)
}

// CanFollow reports whether a hold with this policy may take over a lease from a hold with the
// previous policy. A renewal for a shorter term would cut the lease short, MinHold needs a lease of
// its own, and a reader under a writer's lease would keep other readers out.
func (p *Policy) CanFollow(previous *Policy) bool {
	return p.TTL == previous.TTL && p.MinHold == 0 && !p.Reader
}
