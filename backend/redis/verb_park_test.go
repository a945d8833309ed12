package redis_test

import (
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const week = 7 * 24 * time.Hour

var nightlyHolder = backend.Holder{Host: "web-3", PID: 4711, Label: "nightly"}

func mustPark(t *testing.T, b backend.Backend, held backend.Lease, d time.Duration) {
	t.Helper()
	if err := backend.Resolve(b).Park(t.Context(), held, d, nightlyHolder); err != nil {
		t.Fatalf("park: %v", err)
	}
}

// wantParked checks that Inspect reports the lock as parked for about d, and that the lock's side
// keys last at least as long.
func wantParked(t *testing.T, b *redis.Backend, c goredis.Cmdable, held backend.Lease, d time.Duration, after string) {
	t.Helper()
	seen := mustInspect(t, b, held.Key)
	if !seen.Held || !seen.Parked || seen.Token != held.Token || seen.Holder == nil || *seen.Holder != nightlyHolder || seen.Left > d || seen.Left < d-5*time.Minute {
		t.Fatalf("after %s: got %+v, want token %d parked for %v", after, seen, held.Token, d)
	}
	if got := c.PTTL(t.Context(), redis.CounterKey(held.Key)).Val(); got < d+shortCounterLife/2 {
		t.Errorf("after %s: the counter expires in %v", after, got)
	}
	description := c.PTTL(t.Context(), redis.HolderKey(held.Key)).Val()
	if lock := c.PTTL(t.Context(), held.Key).Val(); description < lock {
		t.Errorf("after %s: the description expires in %v, and the lock in %v", after, description, lock)
	}
	if got := c.Get(t.Context(), held.Key).Val(); got != held.Owner {
		t.Errorf("after %s: the lock's value is not the owner without the mark", after)
	}
}

// parkSurvivesItsOwnersCalls parks a lock, which keeps it locked without renewals. It checks that
// Release is the only call by the owner that ends the park early.
func parkSurvivesItsOwnersCalls(t *testing.T, b *redis.Backend, c goredis.Cmdable, key string) {
	ctx, held := t.Context(), mustAcquire(t, b, newLease(key, 20*time.Second))
	mustPark(t, b, held, week)
	wantParked(t, b, c, held, week, "Park")
	for name, call := range map[string]func() error{
		"Renew":          func() error { return b.Renew(ctx, held) },
		"Acquire":        func() error { _, err := b.Acquire(ctx, held); return err },
		"Wait":           func() error { _, err := b.Wait(ctx, held); return err },
		"Describe":       func() error { return b.Describe(ctx, held, backend.Holder{Label: "late"}) },
		"a shorter Park": func() error { return b.Park(ctx, held, time.Hour, nightlyHolder) },
	} {
		if err := call(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		wantParked(t, b, c, held, week, name)
	}
	mustPark(t, b, held, backend.MaxPark)
	wantParked(t, b, c, held, backend.MaxPark, "the longest Park")

	other := newLease(key, 20*time.Second)
	if seen, err := b.Acquire(ctx, other); !errors.Is(err, backend.ErrHeld) || seen.TTL < week {
		t.Errorf("another's Acquire: %v left, %v; want ErrHeld", seen.TTL, err)
	}
	if err := b.Park(ctx, other, week, nightlyHolder); !errors.Is(err, backend.ErrLost) {
		t.Errorf("another's Park: %v, want ErrLost", err)
	}
	mustRelease(t, b, held)
	if err := b.Park(ctx, held, week, nightlyHolder); !errors.Is(err, backend.ErrLost) || mustInspect(t, b, key).Held {
		t.Errorf("Park after Release: %v, want ErrLost and a free lock", err)
	}
	next := mustAcquire(t, b, newLease(key, 20*time.Second))
	if seen := mustInspect(t, b, key); seen.Parked || seen.Holder != nil || seen.Token != next.Token || next.Token <= held.Token {
		t.Errorf("the next hold has token %d after %d, and shows as %+v", next.Token, held.Token, seen)
	}
	mustRelease(t, b, next)
}

func TestParkSurvivesItsOwnersCallsOnAServer(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		parkSurvivesItsOwnersCalls(t, newBackend(t, s.Client()), s.Client(), "ordered")
		parkSurvivesItsOwnersCalls(t, newUnorderedBackend(t, s.Client()), s.Client(), "unordered")

		plain := newQuietBackend(t, s.Client(), redis.Options{Plain: true})
		held, err := plain.Acquire(t.Context(), newLease("plain", 20*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		if err := plain.Park(t.Context(), held, week, nightlyHolder); !errors.Is(err, errors.ErrUnsupported) || mustInspect(t, plain, "plain").Left > held.TTL {
			t.Errorf("Plain: %v, want errors.ErrUnsupported and the term unchanged", err)
		}
	})
}

func TestParkSurvivesItsOwnersCallsOnACluster(t *testing.T) {
	onCluster(t, 2, 0, func(t *testing.T, c *redistest.Cluster) {
		client := goredis.NewClusterClient(longTimeoutClusterOptions(redistest.Addrs(c.Masters)...))
		b := newBackendOwningClient(t, client)
		for _, key := range []string{"job", "{tenant}job", "a}b"} {
			parkSurvivesItsOwnersCalls(t, b, client, key)
		}
	})
}

func TestParkNeedsNoFurtherRights(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		as := createUser(t, []*redistest.Server{s}, slices.Concat(scriptRights, []string{"~app:*", "~distmutex:1:*{app:*"})...)
		b := newUnorderedBackend(t, defaultClient(t, s.Addr, as))
		parkSurvivesItsOwnersCalls(t, b, s.Client(), "app:job")
		held := mustAcquire(t, b, newLease("app:job", 20*time.Second))
		mustPark(t, b, held, week)
		if left, err := b.Revoke(t.Context(), held.Key, held.Token); err != nil || left > held.TTL+time.Second {
			t.Errorf("revoke: %v, %v", left, err)
		}
	})
}

// Revoking a parked lock must cut its expiry back to the end of the holder's own lease, whichever
// method last extended that lease.
func TestRevokeOfAParkLeavesTheHoldersTerm(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, ctx := newQuietBackend(t, s.Client(), redis.Options{MaxTTL: time.Hour}), t.Context()
		for name, then := range map[string]func(l backend.Lease) (term time.Duration, err error){
			"nothing": func(backend.Lease) (time.Duration, error) { return 10 * time.Minute, nil },
			"Park": func(l backend.Lease) (time.Duration, error) {
				return 10 * time.Minute, b.Park(ctx, l, week, nightlyHolder)
			},
			"Renew":   func(l backend.Lease) (time.Duration, error) { return l.TTL, b.Renew(ctx, l) },
			"Acquire": func(l backend.Lease) (time.Duration, error) { _, err := b.Acquire(ctx, l); return l.TTL, err },
			"Wait":    func(l backend.Lease) (time.Duration, error) { _, err := b.Wait(ctx, l); return l.TTL, err },
			"a shorter Renew": func(l backend.Lease) (time.Duration, error) {
				l.TTL = time.Second
				return 10 * time.Minute, b.Renew(ctx, l)
			},
		} {
			began := time.Now()
			held := mustAcquire(t, b, newLease(name, 10*time.Minute))
			mustPark(t, b, held, week)
			held.TTL = time.Hour
			term, err := then(held)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if _, err := b.Revoke(ctx, name, held.Token+1); !errors.Is(err, backend.ErrLost) || !mustInspect(t, b, name).Parked {
				t.Errorf("%s: Revoke with another token: %v, want ErrLost and the park unchanged", name, err)
			}
			for range 2 { // repeat the call, as after a lost reply
				left, err := b.Revoke(ctx, name, held.Token)
				seen := mustInspect(t, b, name)
				if err != nil || !seen.Revoked || seen.Parked || left > term+time.Second || seen.Left > left || seen.Left < term-time.Since(began)-2*time.Millisecond {
					t.Errorf("%s: Revoke returns %v, %v and leaves %+v; want the rest of %v", name, left, err, seen, term)
				}
			}
			if err := b.Park(ctx, held, week, nightlyHolder); !errors.Is(err, backend.ErrLost) {
				t.Errorf("%s: Park after Revoke: %v, want ErrLost", name, err)
			}
		}
	})
}

// A renewal that lasts longer than the park is not stored in the park's record. Revoke must still
// keep the key locked for that renewal's whole TTL.
func TestRevokeKeepsARenewedTermThatOutlastsThePark(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newQuietBackend(t, s.Client(), redis.Options{MaxTTL: time.Hour})
		for key, parkAgain := range map[string]bool{"renewed": false, "renewed and parked again": true} {
			held := mustAcquire(t, b, newLease(key, 10*time.Minute))
			mustPark(t, b, held, 30*time.Minute)
			held.TTL = time.Hour
			if err := b.Renew(t.Context(), held); err != nil {
				t.Fatal(err)
			}
			if parkAgain {
				mustPark(t, b, held, week)
			}
			if left, err := b.Revoke(t.Context(), key, held.Token); err != nil || left < 50*time.Minute || left > time.Hour+time.Second {
				t.Errorf("%s: revoke: %v, %v; want the rest of an hour", key, left, err)
			}
		}
	})
}

func TestRevokeFreesAParkWhoseTermIsOver(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		var held backend.Lease
		eventually(t, "a lease is parked within its short term", func() bool {
			held = mustAcquire(t, b, newLease(rand.Text(), 200*time.Millisecond))
			return b.Park(t.Context(), held, week, nightlyHolder) == nil
		})
		time.Sleep(held.TTL + 10*time.Millisecond)
		if left, err := b.Revoke(t.Context(), held.Key, held.Token); left != 0 || err != nil || mustInspect(t, b, held.Key).Held {
			t.Errorf("revoke: %v, %v; want the lock free at once", left, err)
		}
	})
}

// A park describes only its own grant. Describe still holds for DescribedFor, before the park or during it.
func TestDescriptionOfAParkEndsWithTheLock(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, ctx := newBackend(t, s.Client()), t.Context()
		var first backend.Lease
		eventually(t, "a lease is parked within its short term", func() bool {
			first = mustAcquire(t, b, newLease(rand.Text(), 200*time.Millisecond))
			return b.Park(ctx, first, first.TTL, nightlyHolder) == nil
		})
		eventually(t, "the park ends", func() bool { return !mustInspect(t, b, first.Key).Held })
		again := mustAcquire(t, b, backend.Lease{Key: first.Key, Owner: first.Owner, TTL: 30 * time.Second})
		if seen := mustInspect(t, b, again.Key); seen.Token != again.Token || again.Token <= first.Token {
			t.Errorf("got %+v, want the new token %d, which follows %d", seen, again.Token, first.Token)
		}
		if _, err := b.Revoke(ctx, again.Key, again.Token); err != nil {
			t.Errorf("revoke of the new token: %v", err)
		}

		for _, order := range []string{"describe park", "park describe"} {
			held := mustAcquire(t, b, newLease(order, 30*time.Second))
			for call := range strings.FieldsSeq(order) {
				if call == "park" {
					mustPark(t, b, held, 30*time.Second)
				} else if err := b.Describe(ctx, held, backend.Holder{Label: "other"}); err != nil {
					t.Fatal(err)
				}
			}
			seen, life := mustInspect(t, b, order), s.Client().PTTL(ctx, redis.HolderKey(order)).Val()
			if seen.Holder == nil || *seen.Holder != nightlyHolder || life < backend.DescribedFor/2 {
				t.Errorf("%s: got %+v for %v, want the park's holder for %v", order, seen, life, backend.DescribedFor)
			}
			s.Client().Del(ctx, redis.HolderKey(order))
			if err := b.Describe(ctx, held, nightlyHolder); err != nil || mustInspect(t, b, order).Holder == nil {
				t.Errorf("%s: Describe has returned %v, and has not replaced an evicted description", order, err)
			}
		}
	})
}

// A parked lock is deleted, and its owner acquires it again. The leftover park record must not
// affect the new hold.
func TestParkEndsWithItsKey(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, ctx := newQuietBackend(t, s.Client(), redis.Options{MaxTTL: time.Hour}), t.Context()
		for _, park := range []time.Duration{30 * time.Minute, week} {
			held := mustAcquire(t, b, newLease(park.String(), 10*time.Minute))
			mustPark(t, b, held, park)
			s.Client().Del(ctx, held.Key)
			held.TTL = time.Hour
			held = mustAcquire(t, b, held)
			// Remove the "no waiters" prefix from the lock's value, as a waiter does.
			s.Client().SetArgs(ctx, held.Key, held.Owner, goredis.SetArgs{KeepTTL: true})
			if seen := mustInspect(t, b, held.Key); seen.Parked && park == week {
				t.Errorf("got %+v, want it not parked", seen)
			}
			if left, err := b.Revoke(ctx, held.Key, mustInspect(t, b, held.Key).Token); err != nil || left < 50*time.Minute {
				t.Errorf("revoke: %v, %v; want the new term", left, err)
			}
		}
	})
}

func TestTransferEndsAPark(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		held := mustAcquire(t, b, newLease("job", 20*time.Second))
		mustPark(t, b, held, week)
		next, err := b.Transfer(t.Context(), held, newLease("job", 25*time.Second))
		if err == nil {
			err = b.Renew(t.Context(), next)
		}
		if seen := mustInspect(t, b, "job"); err != nil || seen.Parked || seen.Left > next.TTL || seen.Token != next.Token || seen.Holder != nil {
			t.Errorf("got %+v, %v; want an ordinary hold with token %d", seen, err, next.Token)
		}
	})
}

func TestWaiterGetsAParkedLock(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		for how, park := range map[string]time.Duration{"ends": 2500 * time.Millisecond, "is revoked": week, "is released": week} {
			t.Run("when it "+how, func(t *testing.T) {
				t.Parallel()
				held := mustAcquire(t, b, newLease(how, 2*time.Second))
				earliest := time.Now().Add(park - time.Millisecond)
				if err := b.Park(t.Context(), held, park, nightlyHolder); errors.Is(err, backend.ErrLost) && held.Ended(time.Now()) {
					t.Skip("not checked: the machine stalled for a whole term")
				}
				granted := make(chan backend.Lease, 1)
				go func() {
					got, _ := b.Wait(t.Context(), newLease(how, 20*time.Second))
					granted <- got
				}()
				eventually(t, "one waits", func() bool { return mustInspect(t, b, how).Waiting == 1 || len(granted) > 0 })
				switch how {
				case "is revoked":
					earliest = held.Until()
					if _, err := b.Revoke(t.Context(), how, held.Token); err != nil {
						t.Fatal(err)
					}
				case "is released":
					earliest = time.Now()
					mustRelease(t, b, held)
				}
				eventually(t, "the waiter has the lock", func() bool { return len(granted) > 0 })
				if got := <-granted; got.Token <= held.Token || time.Now().Before(earliest) {
					t.Errorf("granted with token %d after %d, %v early", got.Token, held.Token, time.Until(earliest))
				}
			})
		}
	})
}
