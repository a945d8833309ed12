package selftest_test

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// useTokenCounter takes tokens from the counters in f.savedTokens, which a fault can corrupt.
func (f *faultyBackend) useTokenCounter() {
	f.rewriteTokens(func(want, _ backend.Lease) backend.Token {
		if holder := f.latestGrant(want.Key); holder.Owner == want.Owner {
			return holder.Token
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.savedTokens[want.Key]++
		return f.savedTokens[want.Key]
	})
}

// onRepeatedAcquire replaces Acquire for calls by the owner that got the key's latest grant.
func (f *faultyBackend) onRepeatedAcquire(then func(ctx context.Context, want, holder backend.Lease) (backend.Lease, error)) {
	acquire := f.acquire
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		if holder := f.latestGrant(want.Key); holder.Owner == want.Owner {
			return then(ctx, want, holder)
		}
		return acquire(ctx, want)
	}
}

var tokenFaults = []plantedFault{
	{fault: "one token for all", id: "tokens/over-release", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(_, _ backend.Lease) backend.Token { return 7 })
	}},
	{fault: "tokens from the clock alone", id: "tokens/over-release", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(_, _ backend.Lease) backend.Token { return backend.Token(time.Now().UnixMicro()) })
	}},
	{fault: "a counter deleted on release", id: "tokens/over-release", plant: func(f *faultyBackend) {
		f.useTokenCounter()
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			f.mu.Lock()
			delete(f.savedTokens, l.Key)
			f.mu.Unlock()
			return release(ctx, l)
		}
	}},
	{fault: "a counter that expires with the lease", id: "tokens/over-expiry", plant: func(f *faultyBackend) {
		f.useTokenCounter()
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.latestGrant(want.Key).Ended(time.Now()) {
				f.mu.Lock()
				delete(f.savedTokens, want.Key)
				f.mu.Unlock()
			}
			return acquire(ctx, want)
		}
	}},
	{fault: "a counter set back by the refused", id: "tokens/over-repeats", plant: func(f *faultyBackend) {
		f.useTokenCounter()
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.savedTokens[want.Key] = want.Token
			return backend.Lease{}, err
		})
	}},
	{fault: "a floor that is ignored", id: "tokens/floor", plant: func(f *faultyBackend) {
		f.rewriteAcquires(func(l backend.Lease) backend.Lease {
			l.Token = 0
			return l
		}, func(_, got backend.Lease) backend.Lease { return got })
	}},
	{fault: "a floor without max", id: "tokens/floor", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(want, got backend.Lease) backend.Token {
			if want.Token > 0 {
				return want.Token
			}
			return got.Token
		})
	}},
	{fault: "tokens of fourteen digits", id: "tokens/exact", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(_, got backend.Lease) backend.Token {
			if got.Token > 1e14 {
				return got.Token / 100 * 100
			}
			return got.Token
		})
	}},
	{fault: "tokens from the client's clock", id: "tokens/fast-clock", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(want, _ backend.Lease) backend.Token { return backend.Token(want.Start.UnixMicro()) })
	}},
	{fault: "a raise that is ignored", id: "raise/larger", plant: func(f *faultyBackend) {
		f.onRepeatedAcquire(func(ctx context.Context, want, _ backend.Lease) (backend.Lease, error) {
			want.Token = 0
			return f.Backend.Acquire(ctx, want)
		})
	}},
	{fault: "a raise without max", id: "raise/smaller", plant: func(f *faultyBackend) {
		f.onRepeatedAcquire(func(ctx context.Context, want, _ backend.Lease) (backend.Lease, error) {
			got, err := f.Backend.Acquire(ctx, want)
			got.Token = want.Token
			return got, err
		})
	}},
	{fault: "a raise that adds", id: "raise/repeat", plant: func(f *faultyBackend) {
		f.onRepeatedAcquire(func(ctx context.Context, want, holder backend.Lease) (backend.Lease, error) {
			if want.Token == holder.Token {
				want.Token++
			}
			return f.Backend.Acquire(ctx, want)
		})
	}},
	{fault: "a raise that is not stored", id: "raise/next-above", plant: func(f *faultyBackend) {
		f.onRepeatedAcquire(func(ctx context.Context, want, holder backend.Lease) (backend.Lease, error) {
			to := max(want.Token, holder.Token)
			want.Token = 0
			got, err := f.Backend.Acquire(ctx, want)
			got.Token = to
			return got, err
		})
	}},
	{fault: "a Release that looks at the token", id: "raise/next-above", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if l.Token != f.latestGrant(l.Key).Token {
				return lostError("release", l)
			}
			return release(ctx, l)
		}
	}},
	{fault: "a raise that claims all since the first grant", id: "raise/first", plant: func(f *faultyBackend) {
		f.rewriteGrants(func(_, got backend.Lease) backend.Lease {
			if before, ok := f.firstGrantOf(got); ok {
				got.First = before.Token + 1
			}
			return got
		})
	}},
	{fault: "a grant that claims the last token", id: "raise/first", plant: func(f *faultyBackend) {
		f.rewriteGrants(func(_, got backend.Lease) backend.Lease {
			got.First = max(f.latestGrant(got.Key).Token, 1)
			return got
		})
	}},
	{fault: "a rival's raise that is answered with nil", id: "raise/foreign", plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, want backend.Lease, held error) (backend.Lease, error) {
			if want.Token > 0 {
				return backend.Lease{}, nil
			}
			return backend.Lease{}, held
		})
	}},
	{fault: "a token moved by a Renew in vain", id: "raise/foreign", plant: func(f *faultyBackend) {
		f.onRenewLost(func(ctx context.Context, l backend.Lease, err error) error {
			_, _ = f.raiseHolderToken(ctx, l, nil)
			return err
		})
	}},
}
