package fencing_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// Processes contend for one key over slow links, with short TTLs and a Source that is sometimes
// even slower than the links. The processes stall, lose leases, repeat calls and raise tokens.
// Their tokens must rise in the order in which they held the key. A second run hides lease expiry
// from the layer, to show that the layer needs its check that a lease is still valid.
func TestTokensRiseInTheOrderOfHolds(t *testing.T) {
	seeds := effort.Rounds(300)
	run := func(t *testing.T, blind bool) (told, unordered int) {
		for seed := range uint64(seeds) {
			synctest.Test(t, func(t *testing.T) {
				w := &simulation{rng: rand.New(rand.NewPCG(seed, 7)), rankByOwner: make(map[string]fencing.Token), ignoreExpiry: blind}
				w.run(t)
				told += len(w.grants)
				if err := w.checkUniqueAndRising(); err != nil && !blind {
					t.Errorf("seed %d: %v", seed, err)
				}
				if err := w.checkHoldOrder(); err != nil {
					unordered++
					if !blind {
						t.Errorf("seed %d: %v", seed, err)
					}
				}
			})
		}
		return told, unordered
	}
	if told, _ := run(t, false); told < 20*seeds {
		t.Errorf("%d grants in %d runs: too few to show anything", told, seeds)
	}
	t.Run("a layer that does not look at the clock is found out", func(t *testing.T) {
		_, unordered := run(t, true)
		t.Logf("found in %d runs of %d", unordered, seeds)
		if unordered < seeds/10 {
			t.Errorf("found in %d runs of %d", unordered, seeds)
		}
	})
}

// simulation is one run of the test. It sits between the layers and one store in memory, and
// records the rank of each hold: its position in the order of the store's grants.
type simulation struct {
	counter      fencing.Counter
	ignoreExpiry bool // makes leases appear never to expire

	mu          sync.Mutex
	rng         *rand.Rand
	rankByOwner map[string]fencing.Token
	grants      []recordedGrant
}

type recordedGrant struct {
	rank, token        fencing.Token
	askedAt, grantedAt time.Time
}

func (g recordedGrant) String() string { return fmt.Sprintf("hold %d with token %d", g.rank, g.token) }

func (w *simulation) randomInt(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rng.IntN(n)
}

// sleepRandomly usually sleeps briefly, but now and then for longer than a term.
func (w *simulation) sleepRandomly() {
	d := time.Duration(w.randomInt(2000)) * time.Microsecond
	if w.randomInt(6) == 0 {
		d *= 30
	}
	time.Sleep(d)
}

func (w *simulation) Next(ctx context.Context, key string, floor fencing.Token) (fencing.Token, error) {
	w.sleepRandomly()
	defer w.sleepRandomly()
	return w.counter.Next(context.WithoutCancel(ctx), key, floor)
}

// forwardSlowly simulates the slow link to the store.
func (w *simulation) forwardSlowly(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
	w.sleepRandomly()
	if c.Verb != backendtest.Release {
		defer w.sleepRandomly()
	}
	got, err := next(ctx, c.Lease)
	if c.Verb == backendtest.Acquire && err == nil {
		w.mu.Lock()
		w.rankByOwner[c.Lease.Owner] = got.Token
		w.mu.Unlock()
	}
	if w.ignoreExpiry {
		got.TTL += time.Hour
	}
	got.Token = 0
	return got, err
}

func (w *simulation) run(t *testing.T) {
	store := backendtest.Through(memory.New(nil), w.forwardSlowly)
	var processes sync.WaitGroup
	for p := range 4 {
		b := fencing.Middleware(w)(store)
		processes.Go(func() {
			for n := range 40 {
				w.runOwner(t, b, fmt.Sprint(p, "/", n))
			}
			time.Sleep(time.Second) // let the abandoned Source calls finish
			if n := fencing.Remembered(b); n != 0 && !w.ignoreExpiry {
				t.Errorf("%d tokens are remembered at the end", n)
			}
		})
	}
	processes.Wait()
	time.Sleep(time.Second)
}

// runOwner makes a random series of calls for one owner.
func (w *simulation) runOwner(t *testing.T, b backend.Backend, owner string) {
	want := backend.Lease{Key: "k", Owner: owner, TTL: time.Duration(20+w.randomInt(20)) * time.Millisecond}
	// Set Start for two thirds of the owners. For the others it stays zero, so their term counts
	// from each call.
	if w.randomInt(3) > 0 {
		want.Start = time.Now()
	}
	var last fencing.Token
	var until time.Time // the end of the validity granted so far
	for range 1 + w.randomInt(5) {
		asked := time.Now()
		got, err := w.acquireWithTimeout(b, want)
		if errors.Is(err, backend.ErrHeld) {
			return
		}
		now := time.Now()
		if err == nil {
			w.recordGrant(owner, got.Token, asked)
			if !w.ignoreExpiry && now.Before(until) && got.Token != max(last, want.Token) {
				t.Errorf("%s: token %d of a hold with %d that asked for %d", owner, got.Token, last, want.Token)
			}
			last, until = got.Token, laterOf(until, got.Until())
			want.Token = last + fencing.Token(w.randomInt(3))
		}
		if w.randomInt(2) == 0 {
			w.sleepRandomly()
		}
		if w.randomInt(2) > 0 || now.After(until) {
			continue
		}
		held := want
		held.Token, held.Start = last, time.Now()
		if b.Renew(t.Context(), held) == nil {
			until = laterOf(until, held.Until())
			if !want.Start.IsZero() {
				want.Start = held.Start
			}
		}
	}
	if w.randomInt(3) > 0 {
		_ = b.Release(t.Context(), want) // returns ErrLost if the lease has expired
	}
}

func laterOf(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (w *simulation) acquireWithTimeout(b backend.Backend, want backend.Lease) (backend.Lease, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(5+w.randomInt(200))*time.Millisecond)
	defer cancel()
	return b.Acquire(ctx, want)
}

func (w *simulation) recordGrant(owner string, token fencing.Token, asked time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.grants = append(w.grants, recordedGrant{w.rankByOwner[owner], token, asked, time.Now()})
}

// checkUniqueAndRising returns an error if two holds share a token, or if a grant has a larger
// token than a grant that was requested after it.
func (w *simulation) checkUniqueAndRising() error {
	for _, a := range w.grants {
		for _, b := range w.grants {
			if a.rank != b.rank && (a.token == b.token || a.grantedAt.Before(b.askedAt) && a.token > b.token) {
				return fmt.Errorf("%v, and %v", a, b)
			}
		}
	}
	return nil
}

// checkHoldOrder returns an error unless the tokens rise in the order of the holds.
func (w *simulation) checkHoldOrder() error {
	for _, a := range w.grants {
		for _, b := range w.grants {
			if a.rank < b.rank && a.token > b.token {
				return fmt.Errorf("%v came before %v", a, b)
			}
		}
	}
	return nil
}
