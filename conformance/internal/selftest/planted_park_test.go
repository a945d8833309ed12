package selftest_test

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// rewriteParkTime changes the duration that each valid Park asks for.
func (f *faultyBackend) rewriteParkTime(other func(time.Duration) time.Duration) {
	f.park = func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
		if backend.ValidatePark(held, d) == nil {
			d = other(d).Truncate(time.Millisecond)
		}
		return f.Backend.Park(ctx, held, d, by)
	}
}

// overwriteExpiry gives the holder the key for exactly d, whatever its term and park were.
func (f *faultyBackend) overwriteExpiry(ctx context.Context, held backend.Lease, d time.Duration) error {
	if err := f.Backend.Renew(ctx, held); err != nil {
		return err
	}
	token := held.Token
	held.Start, held.Token = time.Now(), 0
	_ = f.Backend.Release(ctx, held)
	time.Sleep(time.Microsecond) // make the Acquire count as newer than the Release
	held.Start, held.TTL, held.Token = time.Now(), d, token
	_, err := f.Backend.Acquire(ctx, held)
	return err
}

func (f *faultyBackend) isParked(key string) bool {
	seen, _ := f.Backend.Inspect(context.Background(), key)
	return seen.Parked
}

// rewriteInspect changes what Inspect reports.
func (f *faultyBackend) rewriteInspect(spoil func(*backend.Inspection)) {
	f.inspect = func(ctx context.Context, key string) (backend.Inspection, error) {
		seen, err := f.Backend.Inspect(ctx, key)
		spoil(&seen)
		return seen, err
	}
}

var parkFaults = []plantedFault{
	{fault: "a park of half the time", id: "park/lasts", plant: func(f *faultyBackend) {
		f.rewriteParkTime(func(d time.Duration) time.Duration { return max(d/2, backend.MinTTL) })
	}},
	{fault: "a park that does not end", id: "park/lasts", plant: func(f *faultyBackend) {
		f.rewriteParkTime(func(time.Duration) time.Duration { return backend.MaxTTL })
	}},
	{fault: "a token counter that ends during a park", id: "park/lasts", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(_, _ backend.Lease) backend.Token { return 1 })
	}},
	{fault: "a park that the largest term bounds", id: "park/longest", plant: func(f *faultyBackend) {
		f.rewriteParkTime(func(d time.Duration) time.Duration { return min(d, backend.MaxTTL) })
	}},
	{fault: "a Park that sets the expiry", id: "park/never-shortens", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, _ backend.Holder) error {
			return f.overwriteExpiry(ctx, held, d)
		}
	}},
	{fault: "a Park that replaces an earlier one", id: "park/never-shortens", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, _ backend.Holder) error {
			return f.overwriteExpiry(ctx, held, max(d, held.TTL))
		}
	}},
	{fault: "a second Park that does nothing", id: "park/repeat", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
			if f.isParked(held.Key) {
				return nil
			}
			return f.Backend.Park(ctx, held, d, by)
		}
	}},
	{fault: "a Renew that ends the park", id: "park/renew", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, held backend.Lease) error { return f.overwriteExpiry(ctx, held, held.TTL) }
	}},
	{fault: "an Acquire by the owner that ends the park", id: "park/renew", plant: func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.wasGranted(want) {
				return want, f.overwriteExpiry(ctx, want, want.TTL)
			}
			return f.Backend.Acquire(ctx, want)
		}
	}},
	{fault: "a Park of whoever has the key", id: "park/foreign", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
			if owner := f.latestGrant(held.Key).Owner; owner != "" {
				held.Owner = owner
			}
			return f.Backend.Park(ctx, held, d, by)
		}
	}},
	{fault: "a Park that creates the key", id: "park/foreign", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
			if f.wasGranted(held) {
				_, _ = f.Backend.Acquire(ctx, held)
			}
			return f.Backend.Park(ctx, held, d, by)
		}
	}},
	{fault: "a Release that is not sent after the holder's term", id: "park/release", plant: func(f *faultyBackend) {
		f.release = func(ctx context.Context, held backend.Lease) error {
			if held.Ended(time.Now()) {
				return nil
			}
			return f.Backend.Release(ctx, held)
		}
	}},
	{fault: "a Transfer that keeps the park", id: "park/transfer", plant: func(f *faultyBackend) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			seen, _ := f.Backend.Inspect(ctx, from.Key)
			got, err := f.Backend.Transfer(ctx, from, to)
			if err == nil {
				err = f.Backend.Park(ctx, got, seen.Left.Truncate(time.Second), backend.Holder{})
			}
			return got, err
		}
	}},
	{fault: "a Park that is a long renewal", id: "park/revoke", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, _ backend.Holder) error {
			held.TTL = d
			return f.Backend.Renew(ctx, held)
		}
	}},
	{fault: "a Revoke that frees a parked key at once", id: "park/revoke-term", plant: revokeDeletesKey},
	{fault: "a Renew of a parked key that does not move the holder's term", id: "park/revoke-term", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if f.isParked(held.Key) {
				return nil
			}
			return f.Backend.Renew(ctx, held)
		}
	}},
	{fault: "an Inspect that does not show the park", id: "park/inspect", plant: func(f *faultyBackend) {
		f.rewriteInspect(func(seen *backend.Inspection) { seen.Parked = false })
	}},
	{fault: "a description that ends before the park", id: "park/inspect", plant: func(f *faultyBackend) {
		began := time.Now()
		f.rewriteInspect(func(seen *backend.Inspection) {
			if time.Since(began) > backend.DescribedFor {
				seen.Holder = nil
			}
		})
	}},
	{fault: "a waiter that sleeps until the end of the park", id: "park/waiter", plant: func(f *faultyBackend) {
		f.wait = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.isParked(want.Key) {
				<-ctx.Done()
			}
			return f.Backend.Wait(ctx, want)
		}
	}},
	{fault: "a Park that rounds its time", id: "park/input", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
			return f.Backend.Park(ctx, held, d.Truncate(time.Millisecond), by)
		}
	}},
}

// rewriteList changes what List returns.
func (f *faultyBackend) rewriteList(spoil func([]backend.Listing) []backend.Listing) {
	f.list = func(ctx context.Context, prefix string) ([]backend.Listing, error) {
		all, err := f.Backend.List(ctx, prefix)
		return spoil(all), err
	}
}

// omitsFromList leaves some keys out of what List returns.
func omitsFromList(which func(backend.Listing) bool) func(*faultyBackend) {
	return func(f *faultyBackend) {
		f.rewriteList(func(all []backend.Listing) []backend.Listing { return slices.DeleteFunc(all, which) })
	}
}

var listFaults = []plantedFault{
	{fault: "keys sorted by a collation", id: "list/held", plant: func(f *faultyBackend) {
		f.rewriteList(func(all []backend.Listing) []backend.Listing {
			slices.SortFunc(all, func(a, b backend.Listing) int { return strings.Compare(strings.ToLower(a.Key), strings.ToLower(b.Key)) })
			return all
		})
	}},
	{fault: "a key that a scan returns twice", id: "list/held", plant: func(f *faultyBackend) {
		f.rewriteList(func(all []backend.Listing) []backend.Listing { return append(all, all[max(0, len(all)-1):]...) })
	}},
	{fault: "a List without the holders", id: "list/held", plant: func(f *faultyBackend) {
		f.rewriteList(func(all []backend.Listing) []backend.Listing {
			for i := range all {
				all[i].Holder = nil
			}
			return all
		})
	}},
	{fault: "a prefix that is a pattern", id: "list/prefix", plant: func(f *faultyBackend) {
		f.list = func(ctx context.Context, prefix string) ([]backend.Listing, error) {
			all, err := f.Backend.List(ctx, "")
			return slices.DeleteFunc(all, func(l backend.Listing) bool {
				matches, _ := path.Match(prefix+"*", l.Key)
				return !matches
			}), errors.Join(err, backend.ValidatePrefix(prefix))
		}
	}},
	{fault: "only the first page", id: "list/many", plant: func(f *faultyBackend) {
		f.rewriteList(func(all []backend.Listing) []backend.Listing { return all[:min(len(all), 100)] })
	}},
	{fault: "a List of the descriptions, which outlive the holds", id: "list/ended", plant: func(f *faultyBackend) {
		var described []backend.Listing
		f.describe = func(ctx context.Context, held backend.Lease, by backend.Holder) error {
			if held.TTL < time.Second { // skip long leases: Release would remove their description
				described = append(described, backend.Listing{Key: held.Key})
			}
			return f.Backend.Describe(ctx, held, by)
		}
		f.rewriteList(func([]backend.Listing) []backend.Listing { return described })
	}},
	{fault: "a List without parked keys", id: "list/parked", plant: omitsFromList(func(l backend.Listing) bool { return l.Parked })},
	{fault: "a List without revoked keys", id: "list/revoked", plant: omitsFromList(func(l backend.Listing) bool { return l.Revoked })},
}
