package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/distmutex/distmutex/backend"
)

// onRefusal lets the given function replace the result of each Acquire that returns ErrHeld.
func (f *faultyBackend) onRefusal(then func(context.Context, backend.Lease, error) (backend.Lease, error)) {
	acquire := f.acquire
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := acquire(ctx, want)
		if errors.Is(err, backend.ErrHeld) {
			return then(ctx, want, err)
		}
		return got, err
	}
}

// fakeGrant returns a grant without storing it.
func (f *faultyBackend) fakeGrant(want backend.Lease) (backend.Lease, error) {
	want.Token = f.latestGrant(want.Key).Token + 1
	return want, nil
}

func (f *faultyBackend) rewriteKeys(in func(string) string) {
	f.rewriteLeases(func(l backend.Lease) backend.Lease {
		l.Key = in(l.Key)
		return l
	})
}

func (f *faultyBackend) rewriteOwners(in func(string) string) {
	f.rewriteLeases(func(l backend.Lease) backend.Lease {
		l.Owner = in(l.Owner)
		return l
	})
}

var keyHashSeed = maphash.MakeSeed()

var holdFaults = []plantedFault{
	{fault: "a grant without NX", id: "exclusion/one-holder", plant: func(f *faultyBackend) {
		f.onRefusal(func(ctx context.Context, want backend.Lease, _ error) (backend.Lease, error) {
			_ = f.Backend.Release(ctx, f.latestGrant(want.Key))
			return f.Backend.Acquire(ctx, want)
		})
	}},
	{fault: "the host's name for an owner", id: "exclusion/one-holder", plant: func(f *faultyBackend) {
		f.rewriteOwners(func(string) string { return "host" })
	}},
	{fault: "a look and then a grant", id: "exclusion/simultaneous", plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			if time.Since(f.latestGrant(want.Key).Start) < time.Millisecond {
				return f.fakeGrant(want) // as if the key was still free when this caller checked
			}
			return backend.Lease{}, err
		})
	}},
	{fault: "a refusal wherever another asks as well", id: "exclusion/somebody", plant: func(f *faultyBackend) {
		acquire := f.acquire
		var asking atomic.Int32
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			asking.Add(1)
			defer asking.Add(-1)
			if time.Sleep(time.Millisecond); asking.Load() > 1 {
				time.Sleep(time.Millisecond)
				return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: backend.ErrHeld}
			}
			return acquire(ctx, want)
		}
	}},
	{fault: "a grant to two in one of eleven", id: "exclusion/contention", plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			if f.isNthCall(11) {
				return f.fakeGrant(want)
			}
			return backend.Lease{}, err
		})
	}},
	{fault: "an end a little before the end", id: "exclusion/abandoned", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl * 9 / 10 })
	}},
	{fault: "keys that share four locks", id: "exclusion/many-keys", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return fmt.Sprint(maphash.String(keyHashSeed, key) % 4) })
	}},
	{fault: "keys returned in lower case", id: "keys/any-bytes", plant: func(f *faultyBackend) {
		f.rewriteAcquires(func(l backend.Lease) backend.Lease { return l }, func(_, got backend.Lease) backend.Lease {
			got.Key = strings.ToLower(got.Key)
			return got
		})
	}},
	{fault: "keys with their spaces trimmed", id: "keys/apart", plant: func(f *faultyBackend) { f.rewriteKeys(strings.TrimSpace) }},
	{fault: "keys cut at 255 bytes", id: "keys/apart", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return key[:min(len(key), 255)] })
	}},
	{fault: "keys taken for UTF-8", id: "keys/apart", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return strings.ToValidUTF8(key, "?") })
	}},
	{fault: "keys sent as JSON strings", id: "keys/apart", plant: func(f *faultyBackend) {
		// Like encoding/json, this conversion replaces each invalid byte by U+FFFD.
		f.rewriteKeys(func(key string) string { return string([]rune(key)) })
	}},
	{fault: "keys made names of files", id: "keys/apart", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return strings.ReplaceAll(key, "/", "_") })
	}},
	{fault: "a key that blocks its parent", id: "keys/apart", plant: func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if children, _ := f.Backend.List(ctx, want.Key+"/"); len(children) > 0 {
				return backend.Lease{}, backend.ErrHeld
			}
			return f.Backend.Acquire(ctx, want)
		}
	}},
	{fault: "parts of keys that collide", id: "keys/apart", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return strings.ReplaceAll(key, ":", "") })
	}},
	{fault: "owners compared by prefix", id: "owners/whole", plant: func(f *faultyBackend) {
		f.rewriteOwners(func(owner string) string { return owner[:min(len(owner), 34)] })
	}},
	{fault: "owners as C strings", id: "owners/whole", plant: func(f *faultyBackend) {
		f.rewriteOwners(func(owner string) string {
			before, _, nul := strings.Cut(owner, "\x00")
			if nul {
				return before
			}
			return owner
		})
	}},
	{fault: "owners stored as text", id: "owners/whole", plant: func(f *faultyBackend) {
		f.rewriteAcquires(func(l backend.Lease) backend.Lease {
			if !utf8.ValidString(l.Owner) {
				l.Owner = strconv.Quote(l.Owner) // what is stored then equals no caller's owner
			}
			return l
		}, func(want, got backend.Lease) backend.Lease {
			got.Owner = want.Owner
			return got
		})
	}},
	{fault: "owners without regard to case", id: "owners/whole", plant: func(f *faultyBackend) { f.rewriteOwners(strings.ToLower) }},
	{fault: "a term rounded up to seconds", id: "acquire/grant", plant: func(f *faultyBackend) {
		f.rewriteAcquires(func(l backend.Lease) backend.Lease { return l }, func(_, got backend.Lease) backend.Lease {
			got.TTL = (got.TTL + time.Second - 1).Truncate(time.Second)
			return got
		})
	}},
	{fault: "no tokens, and no word of it", id: "acquire/grant", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(_, _ backend.Lease) backend.Token { return 0 })
	}},
	{fault: "a term counted from the reply", id: "acquire/start", plant: func(f *faultyBackend) {
		f.rewriteAcquires(func(l backend.Lease) backend.Lease { return l }, func(_, got backend.Lease) backend.Lease {
			got.Start = time.Now()
			return got
		})
	}},
	{fault: "its own value taken for another's", id: "acquire/repeat", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.wasGranted(want) {
				return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: backend.ErrHeld}
			}
			return acquire(ctx, want)
		}
	}},
	{fault: "a token for each repeat", id: "acquire/repeat", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(want, _ backend.Lease) backend.Token { return f.latestGrant(want.Key).Token + 1 })
	}},
	{fault: "an answer to the repeat from memory", id: "acquire/repeat-renews", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.wasGranted(want) {
				return f.latestGrant(want.Key), nil
			}
			return acquire(ctx, want)
		}
	}},
	{fault: "a term that the repeat shortens", id: "acquire/repeat-never-shortens", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			first := f.latestGrant(want.Key)
			if !f.wasGranted(want) {
				return acquire(ctx, want)
			}
			_ = f.Backend.Release(ctx, want)
			got, err := acquire(ctx, want)
			got.Token = first.Token
			return got, err
		}
	}},
	{fault: "an attempt that waits for the holder", id: "acquire/refusal-is-prompt", plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, _ backend.Lease, err error) (backend.Lease, error) {
			time.Sleep(5 * time.Second)
			return backend.Lease{}, err
		})
	}},
	{fault: "a refused attempt that goes on", id: "acquire/refusal-leaves-nothing", plant: func(f *faultyBackend) {
		f.onRefusal(func(ctx context.Context, want backend.Lease, err error) (backend.Lease, error) {
			go func() { _, _ = f.Backend.Wait(ctx, want) }()
			return backend.Lease{}, err
		})
	}},
	{fault: "a counter moved by the refused", id: "acquire/refusal-changes-nothing", plant: func(f *faultyBackend) { f.onRefusal(f.raiseHolderToken) }},
	{fault: "a counter moved by another", id: "raise/foreign", plant: func(f *faultyBackend) { f.onRefusal(f.raiseHolderToken) }},
}

// raiseHolderToken raises the holder's token to the floor of a refused Acquire.
func (f *faultyBackend) raiseHolderToken(ctx context.Context, want backend.Lease, err error) (backend.Lease, error) {
	holder := f.latestGrant(want.Key)
	holder.Token = max(holder.Token, want.Token)
	_ = f.Backend.Renew(ctx, holder)
	return backend.Lease{}, err
}

// rewriteStoredTTL changes the term that is stored. The grant still reports the term asked for.
func (f *faultyBackend) rewriteStoredTTL(other func(time.Duration) time.Duration) {
	f.rewriteAcquires(func(l backend.Lease) backend.Lease {
		if backend.ValidateTTL(l.TTL) == nil {
			l.TTL = min(max(other(l.TTL).Truncate(time.Millisecond), backend.MinTTL), backend.MaxTTL)
		}
		return l
	}, func(want, got backend.Lease) backend.Lease {
		got.TTL = want.TTL
		return got
	})
}

var termFaults = []plantedFault{
	{fault: "a term of half the length", id: "term/lasts", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl / 2 })
	}},
	{fault: "a term that counts from the whole second", id: "term/lasts", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return time.Until(time.Now().Truncate(time.Second).Add(ttl)) })
	}},
	{fault: "an end that is rounded down to a whole second", id: "term/lasts", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration {
			return time.Until(time.Now().Add(ttl + 800*time.Millisecond).Truncate(time.Second))
		})
	}},
	{fault: "no expiry", id: "term/ends", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(time.Duration) time.Duration { return backend.MaxTTL })
	}},
	{fault: "milliseconds taken for seconds", id: "term/ends", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl * 1000 })
	}},
	{fault: "a refusal that renews the holder", id: "term/ends", plant: func(f *faultyBackend) { f.onRefusal(f.raiseHolderToken) }},
	{fault: "a shortest term of a second", id: "term/shortest", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if want.TTL < time.Second {
				return backend.Lease{}, &backend.InvalidError{Field: "TTL", Reason: "is less than a second"}
			}
			return acquire(ctx, want)
		}
	}},
	{fault: "a client that thinks it holds for ever", id: "term/again", plant: func(f *faultyBackend) {
		acquire, release := f.acquire, f.release
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if f.savedTokens[want.Key] != 0 {
				return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: backend.ErrHeld}
			}
			got, err := acquire(ctx, want)
			f.savedTokens[want.Key] = got.Token
			return got, err
		}
		f.release = func(ctx context.Context, l backend.Lease) error {
			delete(f.savedTokens, l.Key)
			return release(ctx, l)
		}
	}},
}
