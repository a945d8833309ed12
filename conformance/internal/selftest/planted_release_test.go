package selftest_test

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// onRenewLost makes Renew return the given function's result instead of ErrLost.
func (f *faultyBackend) onRenewLost(then func(context.Context, backend.Lease, error) error) {
	renew := f.renew
	f.renew = func(ctx context.Context, l backend.Lease) error {
		err := renew(ctx, l)
		if errors.Is(err, backend.ErrLost) {
			return then(ctx, l, err)
		}
		return err
	}
}

// renewRecreatesKey makes Renew acquire a free key, as SET NX would.
func renewRecreatesKey(f *faultyBackend) {
	f.onRenewLost(func(ctx context.Context, l backend.Lease, err error) error {
		if _, taken := f.Backend.Acquire(ctx, l); taken != nil {
			return err
		}
		return nil
	})
}

// renewKeepsFirstTerm makes Renew ignore a TTL that is longer than the grant's.
func renewKeepsFirstTerm(f *faultyBackend) {
	renew := f.renew
	f.renew = func(ctx context.Context, l backend.Lease) error {
		l.TTL = min(l.TTL, f.latestGrant(l.Key).TTL)
		return renew(ctx, l)
	}
}

func lostError(op string, l backend.Lease) error {
	return &backend.Error{Op: op, Key: l.Key, Err: backend.ErrLost}
}

// ignoresTokenlessRelease makes Release do nothing if the caller never saw a grant.
func ignoresTokenlessRelease(f *faultyBackend) {
	release := f.release
	f.release = func(ctx context.Context, l backend.Lease) error {
		if l.Token == 0 {
			return nil
		}
		return release(ctx, l)
	}
}

// strangerProlongs makes a Release renew another owner's lease, if matches is true for its token.
func strangerProlongs(matches func(backend.Token) bool) func(*faultyBackend) {
	return func(f *faultyBackend) {
		f.release = func(ctx context.Context, l backend.Lease) error {
			if holder := f.latestGrant(l.Key); holder.Owner != l.Owner && matches(l.Token) {
				holder.Start = time.Now()
				_ = f.Backend.Renew(ctx, holder)
			}
			return f.Backend.Release(ctx, l)
		}
	}
}

var renewAndReleaseFaults = []plantedFault{
	{fault: "a stranger's Release with a token that prolongs", id: "term/ends", plant: strangerProlongs(func(t backend.Token) bool { return t != 0 })},
	{fault: "a stranger's Release without a token that prolongs", id: "term/ends", plant: strangerProlongs(func(t backend.Token) bool { return t == 0 })},
	{fault: "a Renew that is believed, not done", id: "renew/extends", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			if f.latestGrant(l.Key).Owner == l.Owner {
				return nil
			}
			return renew(ctx, l)
		}
	}},
	{fault: "a Renew that keeps to the first term", id: "renew/longer", plant: renewKeepsFirstTerm},
	{fault: "a Renew that works once", id: "renew/repeat", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			if f.savedTokens[l.Owner]++; f.savedTokens[l.Owner] > 1 {
				return lostError("renew", l)
			}
			return renew(ctx, l)
		}
	}},
	{fault: "a Renew that moves the token", id: "renew/keeps-token", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			l.Token++
			return renew(ctx, l)
		}
	}},
	{fault: "a Renew that asserts no token", id: "renew/asserts-token", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			l.Token = 0
			return renew(ctx, l)
		}
	}},
	{fault: "a Renew of whoever holds", id: "renew/foreign", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			if holder := f.latestGrant(l.Key); holder.Owner != "" {
				l.Owner = holder.Owner
			}
			return renew(ctx, l)
		}
	}},
	{fault: "a Renew that re-creates", id: "renew/after-release", plant: renewRecreatesKey},
	{fault: "a Renew that re-creates", id: "renew/after-expiry", plant: renewRecreatesKey},
	{fault: "a Renew that takes the key back", id: "renew/after-another", plant: func(f *faultyBackend) {
		f.onRenewLost(func(ctx context.Context, l backend.Lease, err error) error {
			if !f.wasGranted(l) || f.latestGrant(l.Key).Owner == l.Owner {
				return err
			}
			_ = f.Backend.Release(ctx, f.latestGrant(l.Key))
			_, err = f.Backend.Acquire(ctx, l)
			return err
		})
	}},
	{fault: "a Release that is believed, not done", id: "release/frees", plant: func(f *faultyBackend) {
		f.release = func(context.Context, backend.Lease) error { return nil }
	}},
	{fault: "a Release that always says lost and sent again", id: "release/repeat", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if err := release(ctx, l); err != nil || l.Token == 0 {
				return err
			}
			return backend.Repeated(lostError("release", l))
		}
	}},
	{fault: "a Release that says lost when repeated", id: "release/repeat", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if f.savedTokens[l.Owner]++; f.savedTokens[l.Owner] > 1 {
				return lostError("release", l)
			}
			return release(ctx, l)
		}
	}},
	{fault: "a Release by name", id: "release/spares-next", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if f.wasGranted(l) { // this owner once held the key, so free whoever holds it now
				l.Owner = f.latestGrant(l.Key).Owner
			}
			return release(ctx, l)
		}
	}},
	{fault: "a Renew that adds a term to what is left of the last", id: "renew/ends", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			f.savedTokens[l.Owner]++
			l.TTL *= time.Duration(1 + f.savedTokens[l.Owner])
			return renew(ctx, l)
		}
	}},
	{fault: "a Release without a look at the owner", id: "release/foreign", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if holder := f.latestGrant(l.Key); holder.Owner != "" {
				l.Owner = holder.Owner
			}
			return release(ctx, l)
		}
	}},
	{fault: "every loss said to be sent again", id: "release/foreign", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			err := release(ctx, l)
			if errors.Is(err, backend.ErrLost) {
				return backend.Repeated(err)
			}
			return err
		}
	}},
	{fault: "a loss that is not told", id: "release/after-expiry", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if err := release(ctx, l); !errors.Is(err, backend.ErrLost) {
				return err
			}
			return nil
		}
	}},
	{fault: "a loss to another that is not told", id: "release/taken", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			err := release(ctx, l)
			if errors.Is(err, backend.ErrLost) && f.latestGrant(l.Key).Owner != l.Owner {
				return nil
			}
			return err
		}
	}},
	{fault: "an end of the term that no Renew moves", id: "release/after-renewal", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if first := f.latestGrant(l.Key); first.Owner == l.Owner {
				l.TTL, l.Start = first.TTL, first.Start
			}
			return release(ctx, l)
		}
	}},
	{fault: "a Release only where a grant was told", id: "release/never-granted", plant: ignoresTokenlessRelease},
	{fault: "a loss told to one who had nothing", id: "release/never-granted", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if f.latestGrant(l.Key).Owner != l.Owner {
				return lostError("release", l)
			}
			return release(ctx, l)
		}
	}},
	{fault: "a Release of the holder by one who got nothing", id: "release/never-granted", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if holder := f.latestGrant(l.Key); l.Token == 0 && holder.Owner != "" {
				l.Owner = holder.Owner
			}
			return release(ctx, l)
		}
	}},
}
