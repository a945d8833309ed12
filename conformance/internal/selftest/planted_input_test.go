package selftest_test

import (
	"context"
	"encoding/base32"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

var inputFaults = []plantedFault{
	{fault: "any key taken", id: "input/key", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string {
			if backend.ValidateKey(key) != nil {
				return "some key"
			}
			return key
		})
	}},
	{fault: "no owner taken for one", id: "input/owner", plant: func(f *faultyBackend) {
		f.rewriteOwners(func(owner string) string {
			if owner == "" {
				return "nobody"
			}
			return owner
		})
	}},
	{fault: "no term taken for no end", id: "input/ttl", plant: func(f *faultyBackend) {
		f.rewriteLeases(func(l backend.Lease) backend.Lease {
			if l.TTL <= 0 {
				l.TTL = backend.MaxTTL
			}
			return l
		})
	}},
	{fault: "a term rounded to milliseconds", id: "input/ttl", plant: func(f *faultyBackend) {
		f.rewriteLeases(func(l backend.Lease) backend.Lease {
			l.TTL = l.TTL.Truncate(time.Millisecond)
			return l
		})
	}},
	{fault: "bad input taken for contention", id: "input/ttl", plant: func(f *faultyBackend) {
		f.rewriteErrors(func(op string, l backend.Lease, err error) error {
			if isInvalid(err) {
				return &backend.Error{Op: op, Key: l.Key, Err: errors.Join(backend.ErrHeld, err)}
			}
			return err
		})
	}},
	{fault: "a negative token taken for none", id: "input/token", plant: func(f *faultyBackend) {
		f.rewriteLeases(func(l backend.Lease) backend.Lease {
			l.Token = max(l.Token, 0)
			return l
		})
	}},
	{fault: "a token too large cut down", id: "input/token", plant: func(f *faultyBackend) {
		f.rewriteLeases(func(l backend.Lease) backend.Lease {
			l.Token = min(l.Token, backend.MaxToken)
			return l
		})
	}},
	{fault: "every failure called already taken", id: "errors/kinds", plant: func(f *faultyBackend) {
		f.rewriteErrors(func(op string, l backend.Lease, err error) error {
			if errors.Is(err, backend.ErrLost) {
				return &backend.Error{Op: op, Key: l.Key, Err: backend.ErrHeld}
			}
			return err
		})
	}},
	{fault: "the context's error hidden", id: "errors/kinds", plant: func(f *faultyBackend) {
		f.rewriteErrors(func(op string, l backend.Lease, err error) error {
			if errors.Is(err, context.DeadlineExceeded) {
				return &backend.Error{Op: op, Key: l.Key, Err: errors.New("i/o timeout")}
			}
			return err
		})
	}},
	{fault: "an error taken for contention", id: "errors/kinds", plant: func(f *faultyBackend) {
		f.rewriteErrors(func(op string, l backend.Lease, err error) error {
			if errors.Is(err, context.Canceled) {
				return &backend.Error{Op: op, Key: l.Key, Err: backend.ErrHeld}
			}
			return err
		})
	}},
	{fault: "the owner in the error", id: "errors/text", plant: showsOwner(func(o []byte) string { return string(o) })},
	{fault: "the owner in hex", id: "errors/text", plant: showsOwner(func(o []byte) string { return fmt.Sprintf("%X", o) })},
	{fault: "the owner as bytes", id: "errors/text", plant: showsOwner(func(o []byte) string { return fmt.Sprint(o) })},
	{fault: "the owner in spaced hex", id: "errors/text", plant: showsOwner(func(o []byte) string { return fmt.Sprintf("% x", o) })},
	{fault: "the owner in Go syntax", id: "errors/text", plant: showsOwner(func(o []byte) string { return fmt.Sprintf("%#v", o) })},
	{fault: "the owner in base32", id: "errors/text", plant: showsOwner(base32.StdEncoding.EncodeToString)},
	{fault: "the owner within a record in base64", id: "errors/text", plant: showsOwner(func(o []byte) string {
		return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"owner":%q}`, o))
	})},
	{fault: "no key in the error", id: "errors/text", plant: func(f *faultyBackend) {
		f.rewriteErrors(func(_ string, _ backend.Lease, err error) error {
			if errors.Is(err, backend.ErrHeld) {
				return backend.ErrHeld
			}
			return err
		})
	}},
}

// showsOwner plants a bug: each error contains the encoded owner.
func showsOwner(encode func(owner []byte) string) func(*faultyBackend) {
	return func(f *faultyBackend) {
		f.rewriteErrors(func(_ string, l backend.Lease, err error) error {
			if err != nil {
				err = fmt.Errorf("for %s: %w", encode([]byte(l.Owner)), err)
			}
			return err
		})
	}
}

// endingWithContext wraps grant so that a lease ends with the context of the call.
func (f *faultyBackend) endingWithContext(grant backendtest.Grant) backendtest.Grant {
	return func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := grant(ctx, want)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = f.Backend.Release(context.Background(), got) })
		}
		return got, err
	}
}

func acquireEndsWithContext(f *faultyBackend) { f.acquire = f.endingWithContext(f.acquire) }
func waitEndsWithContext(f *faultyBackend)    { f.wait = f.endingWithContext(f.wait) }

var cancelFaults = []plantedFault{
	{fault: "a lease that ends with the context of its Acquire", id: "cancel/renew", plant: acquireEndsWithContext},
	{fault: "a lease that ends with the context of its Wait", id: "cancel/renew", plant: waitEndsWithContext},
	{fault: "an expiry that a second request sets", id: "cancel/abandoned", plant: func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			networkDelay()
			if ctx.Err() != nil {
				return backend.Lease{}, ctx.Err()
			}
			networkDelay()
			if ctx.Err() != nil { // cancelled before the second request could set the expiry
				want.TTL = backend.MaxTTL
			}
			got, err := f.Backend.Acquire(context.WithoutCancel(ctx), want)
			return got, errors.Join(err, ctx.Err())
		}
	}},
	{fault: "a context that nobody looks at", id: "cancel/dead-context", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error { return renew(context.WithoutCancel(ctx), l) }
	}},
	{fault: "a grant kept after the cancel", id: "cancel/undone", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := acquire(context.WithoutCancel(ctx), want)
			if ctx.Err() != nil {
				return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: ctx.Err()}
			}
			return got, err
		}
		ignoresTokenlessRelease(f)
	}},
	{fault: "a Renew that ends the lease when cancelled", id: "cancel/renew", plant: func(f *faultyBackend) {
		renew := f.renew
		f.renew = func(ctx context.Context, l backend.Lease) error {
			if ctx.Err() != nil {
				_ = f.Backend.Release(context.WithoutCancel(ctx), l)
			}
			return renew(ctx, l)
		}
	}},
	{fault: "a failed Release that forgets its lease", id: "cancel/release", plant: func(f *faultyBackend) {
		release := f.release
		f.release = func(ctx context.Context, l backend.Lease) error {
			if f.savedTokens[l.Owner] > 0 {
				return nil
			}
			f.savedTokens[l.Owner]++
			return release(ctx, l)
		}
	}},
	{fault: "a Release that overtakes its Acquire", id: "cancel/race", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			done := make(chan error, 1)
			var got backend.Lease
			time.AfterFunc(time.Millisecond, func() { // the request's travel time
				late, err := want, error(nil)
				late.Start = time.Now() // hide from the store that the request is late
				got, err = acquire(context.WithoutCancel(ctx), late)
				done <- err
			})
			select {
			case err := <-done:
				return got, err
			case <-ctx.Done():
				return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: ctx.Err()}
			}
		}
	}},
}
