package move_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

func wantErr(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func mustNewMove(t testing.TB, from, to backend.Backend) *move.Backend {
	b, err := move.New(from, to)
	wantErr(t, err, nil)
	return b
}

func TestConformance(t *testing.T) {
	conformance.Run(t, conformance.Harness{Around: synctest.Test, Wakes: true, New: func(t testing.TB) backend.Backend {
		return mustNewMove(t, memory.New(nil), memory.New(nil))
	}})
}

func TestConformanceFromAQuorum(t *testing.T) {
	effort.Full(t, "the suite through layers")
	conformance.Run(t, conformance.Harness{Around: synctest.Test, New: func(t testing.TB) backend.Backend {
		q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
		wantErr(t, err, nil)
		b := mustNewMove(t, q, memory.New(nil))
		t.Cleanup(func() { wantErr(t, b.Close(context.Background()), nil) })
		return b
	}})
}

func TestNewRefusesAMissingStore(t *testing.T) {
	for _, stores := range [][2]backend.Backend{{nil, memory.New(nil)}, {memory.New(nil), (*memory.Backend)(nil)}} {
		if _, err := move.New(stores[0], stores[1]); !errors.As(err, new(*backend.InvalidError)) {
			t.Errorf("got %v, want an InvalidError", err)
		}
	}
}

// testFleet has two stores, each with a latency of a millisecond. Some processes use both stores,
// and others use only soloStore.
type testFleet struct {
	t                     *testing.T
	stores                [2]backend.Backend
	soloStore, otherStore backend.Backend
}

// beforeEachCall wraps b in a layer that runs f before each call, and fails the call if f returns
// an error.
func beforeEachCall(b backend.Backend, f func(backend.Op) error) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if err := f(c.Op); err != nil {
			return backend.Reply{}, err
		}
		return c.Next(ctx)
	}})(b)
}

// inBothMigrationPhases runs test twice: first with the old store as soloStore, then with the new
// store.
func inBothMigrationPhases(t *testing.T, test func(*testing.T, testFleet)) {
	for i, name := range []string{"beside the old store", "beside the new store"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := testFleet{t: t}
				for j := range f.stores {
					f.stores[j] = beforeEachCall(memory.New(nil), func(backend.Op) error { time.Sleep(time.Millisecond); return nil })
				}
				f.soloStore, f.otherStore = f.stores[i], f.stores[1-i]
				test(t, f)
			})
		})
	}
}

func (f testFleet) newSession(b backend.Backend) *mutex.Session {
	s, err := mutex.NewSession(b, &mutex.Options{Label: "test", Report: func(string, error) {}})
	wantErr(f.t, err, nil)
	f.t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s
}

func (f testFleet) newMovingSession() *mutex.Session {
	return f.newSession(mustNewMove(f.t, f.stores[0], f.stores[1]))
}

func (f testFleet) wantKeyFree(b backend.Backend) {
	f.t.Helper()
	if seen, err := backend.Resolve(b).Inspect(f.t.Context(), "k"); err != nil || seen.Held {
		f.t.Errorf("got %+v and %v, want a free key", seen, err)
	}
}

func TestEveryProcessGetsTheLockAndTokensRise(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		// Make the tokens of otherStore much larger than the tokens of soloStore.
		ahead, err := f.otherStore.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "earlier", TTL: time.Second, Token: backend.MaxToken / 2})
		wantErr(t, err, nil)
		wantErr(t, f.otherStore.Release(t.Context(), ahead), nil)

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var inside atomic.Bool
		var last atomic.Int64
		var all sync.WaitGroup
		for i, s := range []*mutex.Session{f.newMovingSession(), f.newMovingSession(), f.newMovingSession(), f.newSession(f.soloStore), f.newSession(f.soloStore), f.newSession(f.soloStore)} {
			all.Go(func() {
				turns := 0
				for ; ; turns++ {
					h, err := s.Mutex("k").Hold(ctx)
					if err != nil {
						break
					}
					if token := int64(h.Token()); inside.Swap(true) || last.Swap(token) >= token {
						t.Errorf("process %d has the lock beside another, or with the old token %d", i, token)
					}
					time.Sleep(20 * time.Millisecond)
					inside.Store(false)
					if err := h.Unlock(ctx); err != nil {
						t.Error(err)
					}
				}
				if turns < 20 {
					t.Errorf("process %d had %d turns, want its share of about 400", i, turns)
				}
			})
		}
		all.Wait()
		if last.Load() <= int64(ahead.Token) {
			t.Errorf("the last token is %d, want one above %d", last.Load(), ahead.Token)
		}
	})
}

func TestLeaderInEitherStoreIsSeenAndCanBeRevoked(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		h, err := f.newSession(f.soloStore).Mutex("k").Hold(t.Context())
		wantErr(t, err, nil)
		s, waited := f.newMovingSession(), make(chan error, 1)
		waiter := f.newMovingSession().Mutex("k")
		go func() { waited <- waiter.Do(t.Context(), func(context.Context) error { return nil }) }()
		time.Sleep(5 * time.Second)
		if leader, err := s.Mutex("k").Leader(t.Context()); err != nil || leader.Token != h.Token() || leader.Label != "test" {
			t.Errorf("got the leader %+v and %v, want the token %d", leader, err, h.Token())
		}
		if all, err := s.List(t.Context(), ""); err != nil || len(all) != 1 {
			t.Errorf("List: got %+v and %v, want the one key", all, err)
		}
		f.wantKeyFree(f.otherStore) // the waiter must not hold the other store's key meanwhile
		wantErr(t, s.Revoke(t.Context(), "k", h.Token()), nil)
		wantErr(t, <-waited, nil)
		wantErr(t, h.Err(), mutex.ErrLost)
	})
}

func TestRevokeInspectsOnlyForReaders(t *testing.T) {
	for _, reader := range []bool{false, true} {
		var inspections atomic.Int64
		count := func(op backend.Op) error {
			if op == backend.OpInspect {
				inspections.Add(1)
			}
			return nil
		}
		stores := []*memory.Backend{memory.New(nil), memory.New(&memory.Options{After: 1000})}
		b := mustNewMove(t, beforeEachCall(stores[0], count), beforeEachCall(stores[1], count))
		got, err := b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "o", TTL: time.Hour, Reader: reader})
		wantErr(t, err, nil)
		inspections.Store(0) // ignore the inspections that Acquire made
		_, err = b.Revoke(t.Context(), "k", got.Token)
		wantErr(t, err, nil)
		for i, store := range stores {
			if seen, err := store.Inspect(t.Context(), "k"); !seen.Revoked {
				t.Errorf("reader: %v; store %d has %+v (%v), want it revoked", reader, i, seen, err)
			}
		}
		if n := inspections.Load(); n > 0 && !reader {
			t.Errorf("the Revoke of a writer made %d inspections", n)
		}
	}
}

func TestParkInEitherStoreKeepsAJobFromRunning(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		for _, hosts := range [][2]*mutex.Session{{f.newSession(f.soloStore), f.newMovingSession()}, {f.newMovingSession(), f.newSession(f.soloStore)}} {
			runs := 0
			for _, s := range hosts {
				err := s.Mutex("k").With(mutex.LockOptions{MinHold: time.Hour}).TryDo(t.Context(), func(context.Context) error { runs++; return nil })
				if !errors.Is(err, mutex.ErrHeld) {
					wantErr(t, err, nil)
				}
				wantErr(t, s.Close(t.Context()), nil)
				time.Sleep(25 * time.Minute)
			}
			if runs != 1 {
				t.Errorf("the job ran %d times, want once", runs)
			}
			time.Sleep(time.Hour)
		}
	})
}

func TestImportSucceedsForOnlyOneOfTwoRivals(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		for _, exporter := range []*mutex.Session{f.newSession(f.soloStore), f.newMovingSession()} {
			h, err := exporter.Mutex("k").Hold(t.Context())
			wantErr(t, err, nil)
			credential, _, err := h.Export(t.Context(), time.Hour)
			wantErr(t, err, nil)
			wantErr(t, h.Unlock(t.Context()), nil)

			imported := make(chan *mutex.Hold, 2)
			var rivals sync.WaitGroup
			for _, s := range []*mutex.Session{f.newMovingSession(), f.newMovingSession()} {
				rivals.Go(func() {
					if h, err := s.Import(t.Context(), credential); err == nil {
						imported <- h
					} else if !errors.Is(err, mutex.ErrLost) {
						t.Errorf("got %v, want ErrLost for the slower importer", err)
					}
				})
			}
			if rivals.Wait(); len(imported) != 1 {
				t.Fatalf("%d importers have the lock, want one", len(imported))
			}
			next := <-imported
			if next.Token() <= h.Token() {
				t.Errorf("got the token %d after %d", next.Token(), h.Token())
			}
			wantErr(t, f.newSession(f.otherStore).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)
			wantErr(t, next.Unlock(t.Context()), nil)
			_, err = f.newMovingSession().Import(t.Context(), credential)
			wantErr(t, err, mutex.ErrLost)
			f.wantKeyFree(f.soloStore)
			f.wantKeyFree(f.otherStore)
		}
	})
}

func TestLockIsLostAndUnavailableWhileOneStoreIsDown(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		var down atomic.Bool
		for i, b := range f.stores {
			if b == f.otherStore {
				f.stores[i] = beforeEachCall(b, func(op backend.Op) error {
					if down.Load() {
						return &backend.Error{Op: string(op), Key: "k", Err: backend.ErrUnavailable, Unsent: true}
					}
					return nil
				})
			}
		}
		m := f.newMovingSession().Mutex("k")
		h, err := m.Hold(t.Context())
		wantErr(t, err, nil)
		down.Store(true)
		<-h.Lost() // the lock is lost although one store still renews it
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
		time.Sleep(time.Minute)

		wantErr(t, m.TryLock(t.Context()), backend.ErrUnavailable)
		time.Sleep(time.Second)
		f.wantKeyFree(f.soloStore)
		time.AfterFunc(5*time.Second, func() { down.Store(false) })
		wantErr(t, m.Do(t.Context(), func(context.Context) error { return nil }), nil)
	})
}

func TestFailingAttemptAcquiresNothingInTheOtherStore(t *testing.T) {
	for name, want := range map[string]error{"held": backend.ErrHeld, "down": backend.ErrUnavailable} {
		t.Run(name, func(t *testing.T) {
			inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
				obstacle := slices.Index(f.stores[:], f.soloStore)
				if want == backend.ErrHeld {
					wantErr(t, f.newSession(f.soloStore).Mutex("k").Lock(t.Context()), nil)
				} else {
					f.stores[obstacle] = beforeEachCall(f.soloStore, func(backend.Op) error { return want })
				}
				f.stores[1-obstacle] = beforeEachCall(f.otherStore, func(op backend.Op) error {
					if op == backend.OpAcquire {
						t.Error("the key was taken in the other store")
					}
					return nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				wantErr(t, f.newMovingSession().Mutex("k").Lock(ctx), want)
			})
		})
	}
}

// One store has granted an earlier try of the Acquire. The retry asks the other store first, and is
// refused. It must then release the earlier grant.
func TestRefusalUndoesTheGrantOfAnEarlierCall(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		want := backend.Lease{Key: "k", Owner: "o", TTL: time.Minute, Start: time.Now()}
		_, err := f.otherStore.Acquire(t.Context(), want)
		wantErr(t, err, nil)
		wantErr(t, f.newSession(f.soloStore).Mutex("k").Lock(t.Context()), nil)
		_, err = mustNewMove(t, f.stores[0], f.stores[1]).Acquire(t.Context(), want)
		wantErr(t, err, backend.ErrHeld)
		f.wantKeyFree(f.otherStore)
	})
}

// A quorum refuses an owner whose Transfer has failed, so Import must not send it a Transfer that
// is bound to fail.
func TestImportIntoAQuorumThatLacksTheLease(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
		wantErr(t, err, nil)
		t.Cleanup(func() { wantErr(t, q.Close(context.Background()), nil) })
		f.stores[slices.Index(f.stores[:], f.otherStore)] = q

		h, err := f.newSession(f.soloStore).Mutex("k").Hold(t.Context())
		wantErr(t, err, nil)
		credential, _, err := h.Export(t.Context(), time.Hour)
		wantErr(t, err, nil)
		_, err = f.newMovingSession().Import(t.Context(), credential)
		wantErr(t, err, nil)
		wantErr(t, f.newSession(q).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)
	})
}

// A rival that uses both stores briefly holds the key in the old store, until the new store refuses
// it. An Import during that time must still succeed.
func TestImportWhileAnotherProcessTriesTheLock(t *testing.T) {
	for name, old := range map[string]func() (backend.Backend, error){
		"one server": func() (backend.Backend, error) { return memory.New(nil), nil },
		"a quorum": func() (backend.Backend, error) {
			return quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				from, err := old()
				wantErr(t, err, nil)
				t.Cleanup(func() { wantErr(t, backend.Close(context.Background(), from), nil) })
				f := testFleet{t: t, stores: [2]backend.Backend{from, memory.New(nil)}}
				h, err := f.newSession(f.stores[1]).Mutex("k").Hold(t.Context())
				wantErr(t, err, nil)
				credential, _, err := h.Export(t.Context(), time.Hour)
				wantErr(t, err, nil)

				distant := beforeEachCall(f.stores[1], func(op backend.Op) error {
					// Refuse Inspect, or the rival would see that the key is held in this store,
					// and ask this store first.
					if op == backend.OpInspect {
						return errors.ErrUnsupported
					}
					time.Sleep(200 * time.Millisecond)
					return nil
				})
				rival, tried := f.newSession(mustNewMove(t, from, distant)).Mutex("k"), make(chan error, 1)
				go func() { tried <- rival.TryLock(t.Context()) }()
				time.Sleep(10 * time.Millisecond)
				_, err = f.newMovingSession().Import(t.Context(), credential)
				wantErr(t, <-tried, mutex.ErrHeld)
				wantErr(t, err, nil)
				wantErr(t, f.newSession(from).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)
			})
		})
	}
}
