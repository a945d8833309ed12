package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// coreOnlyBackend is a layer that hides Wait and Inspect.
type coreOnlyBackend struct{ backend.Backend }

// keepReading takes overlapping read locks in a loop until the test ends, so that the key is never
// free.
func keepReading(t *testing.T, length time.Duration, locks ...*mutex.RWMutex) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for _, m := range locks {
		wg.Go(func() {
			for m.RDo(t.Context(), func(context.Context) error { time.Sleep(length); return nil }) == nil {
			}
		})
		time.Sleep(length / time.Duration(len(locks)))
	}
}

func TestReadersLetInAWriterThatOnlyPolls(t *testing.T) {
	stores := map[string]func(*testing.T) backend.Backend{
		"memory": func(*testing.T) backend.Backend { return memory.New(nil) },
		"quorum": func(t *testing.T) backend.Backend {
			q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
			wantNoErr(t, err)
			t.Cleanup(func() { _ = q.Close(context.Background()) })
			return q
		},
	}
	for name, store := range stores {
		for _, length := range []time.Duration{30 * ms, 3 * time.Second, time.Minute} {
			for _, bothSides := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s/reads of %v/layer on both sides: %v", name, length, bothSides), func(t *testing.T) {
					if name == "quorum" {
						effort.Full(t, "minutes of reads on a quorum")
					}
					runInBubble(t, func(t *testing.T) {
						b := store(t)
						readers := b
						if bothSides {
							readers = coreOnlyBackend{b}
						}
						keepReading(t, length, newTestRWMutex(t, readers, nil), newTestRWMutex(t, readers, nil), newTestRWMutex(t, readers, nil))
						writer := newTestRWMutex(t, coreOnlyBackend{b}, nil)
						for range 2 {
							ctx, cancel := context.WithTimeout(t.Context(), 3*length+3*time.Second)
							defer cancel()
							wantNoErr(t, writer.Do(ctx, func(context.Context) error { return nil }))
							time.Sleep(time.Second + length/7)
							if seen, err := backend.Resolve(b).Inspect(t.Context(), "k"); seen.Readers == 0 {
								t.Errorf("the readers have not come back: %+v, %v", seen, err)
							}
						}
					})
				})
			}
		}
	}
}

// writeWithin reports whether a write with this deadline succeeds.
func writeWithin(t *testing.T, m *mutex.RWMutex, deadline time.Duration) bool {
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	return m.Do(ctx, func(context.Context) error { return nil }) == nil
}

func TestWriterWithShortDeadlinesIsNotStarvedByReaders(t *testing.T) {
	for _, deadline := range []time.Duration{50 * ms, 700 * ms, 1500 * ms} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			keepReading(t, 3*time.Second, newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil))
			writer := newTestRWMutex(t, coreOnlyBackend{b}, nil)
			for began := time.Now(); !writeWithin(t, writer, deadline); time.Sleep(20 * ms) {
				if time.Since(began) > 15*time.Second {
					t.Fatalf("a writer with deadlines of %v starves", deadline)
				}
			}
		})
	}
}

// withLatency delays each call of b by a round trip.
func withLatency(b backend.Backend, roundTrip time.Duration) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if !sleep.For(ctx, roundTrip) {
			return backend.Reply{}, ctx.Err()
		}
		return c.Next(ctx)
	}})(b)
}

func TestWriterWhoseRequestsTimeOutIsNotStarvedByReaders(t *testing.T) {
	for name, c := range map[string]struct {
		// hints gives the writer a Wait that returns about once a second, as on Redis with the
		// option Plain.
		hints               bool
		roundTrip, deadline time.Duration
		goroutines          int
	}{
		"a Wait that outlasts the calls": {hints: true, roundTrip: 2 * ms, deadline: 100 * ms, goroutines: 1},
		"a far store":                    {hints: false, roundTrip: 300 * ms, deadline: 1500 * ms, goroutines: 1},
		"callers that queue":             {hints: false, roundTrip: 30 * ms, deadline: 700 * ms, goroutines: 40},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b, err := quorum.New([]backend.Backend{coreOnlyBackend{memory.New(nil)}}, nil)
				wantNoErr(t, err)
				t.Cleanup(func() { _ = b.Close(context.Background()) })
				keepReading(t, 3*time.Second, newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil))
				far := withLatency(b, c.roundTrip)
				if !c.hints {
					far = coreOnlyBackend{far}
				}
				writer := newTestRWMutex(t, far, nil)

				var wrote atomic.Bool
				var all sync.WaitGroup
				end := time.Now().Add(15 * time.Second)
				for range c.goroutines {
					all.Go(func() {
						for !wrote.Load() && time.Now().Before(end) {
							wrote.CompareAndSwap(false, writeWithin(t, writer, c.deadline))
						}
					})
					time.Sleep(c.deadline / time.Duration(c.goroutines))
				}
				all.Wait()
				if !wrote.Load() {
					t.Error("the writers starve")
				}
			})
		})
	}
}

// A writer locks the turnstile, which stops new readers, just after a session has checked it. The
// other readers have left, so the session's next lease has a new token, as if the key were no
// longer read continuously. The session must check the turnstile again anyway, and stop reading.
func TestLastReaderNoticesATurnstileLockedAfterItsCheck(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		other := mustRHold(t, newTestRWMutex(t, b, nil))
		reader := newTestRWMutex(t, b, nil)
		read := func() error {
			return reader.TryRDo(t.Context(), func(context.Context) error { time.Sleep(2 * time.Second); return nil })
		}
		wantNoErr(t, read())
		wantNoErr(t, read())
		wantNoErr(t, other.Unlock(t.Context()))
		wantNoErr(t, read())
		mustHold(t, newSession(t, b, nil).Mutex("k#turnstile"))
		if err := read(); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}

func TestTurnstileLockIsReleasedIfItsWriterStopsRetrying(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		mustRHold(t, newTestRWMutex(t, b, nil))
		writer := newTestRWMutex(t, coreOnlyBackend{b}, nil)
		for range 20 {
			writeWithin(t, writer, 100*ms)
		}
		if seen, err := b.Inspect(t.Context(), "k#turnstile"); !seen.Held {
			t.Errorf("the turnstile is open between two calls: %+v, %v", seen, err)
		}
		time.Sleep(101 * ms)
		wantKeysFree(t, b, "k#turnstile")
	})
}

func TestWriterWithoutRenewalsIsNotStarvedByReaders(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		keepReading(t, time.Minute, newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		writer := newTestRWMutex(t, coreOnlyBackend{b}, &mutex.Options{TTL: 2 * time.Second, RenewEvery: -1})
		wantNoErr(t, writer.Do(ctx, func(context.Context) error { return nil }))
	})
}

// The quorum and move backends offer Wait even if their stores have no Wait, or forget a waiting
// writer at each poll. The writer then has no lasting queue entry, but readers must still not
// starve it.
func TestReadersLetInAWriterWhoseWaitKeepsNoQueueEntry(t *testing.T) {
	hidden := func() backend.Backend { return coreOnlyBackend{memory.New(nil)} }
	quorumOf := func(t *testing.T, nodes ...backend.Backend) backend.Backend {
		q, err := quorum.New(nodes, nil)
		wantNoErr(t, err)
		t.Cleanup(func() { _ = q.Close(context.Background()) })
		return q
	}
	moveOf := func(t *testing.T, from, to backend.Backend) backend.Backend {
		b, err := move.New(from, to)
		wantNoErr(t, err)
		return b
	}
	for name, store := range map[string]func(*testing.T) backend.Backend{
		"quorum": func(t *testing.T) backend.Backend { return quorumOf(t, hidden(), hidden(), hidden()) },
		"move":   func(t *testing.T) backend.Backend { return moveOf(t, hidden(), memory.New(nil)) },
		"quorum of waiters": func(t *testing.T) backend.Backend {
			return quorumOf(t, memory.New(nil), memory.New(nil), memory.New(nil))
		},
		"move from a quorum": func(t *testing.T) backend.Backend {
			return moveOf(t, quorumOf(t, hidden(), hidden(), hidden()), hidden())
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := store(t)
				keepReading(t, 3*time.Second, newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil))
				ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
				defer cancel()
				wantNoErr(t, newTestRWMutex(t, b, nil).Do(ctx, func(context.Context) error { return nil }))
			})
		})
	}
}

// distinctTokenBackend is a layer that gives each reader a different token.
type distinctTokenBackend struct {
	backend.Backend
	last *atomic.Int64
}

func (o distinctTokenBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := o.Backend.Acquire(ctx, want)
	if err == nil && got.Shared {
		got.Token = backend.Token(o.last.Add(1))
	}
	return got, err
}

func TestReadersWithDistinctTokensDoNotStarveAPollingWriter(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := distinctTokenBackend{memory.New(nil), new(atomic.Int64)}
		keepReading(t, 300*ms, newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil))
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		wantNoErr(t, newTestRWMutex(t, b, nil).Lock(ctx))
	})
}

func TestTurnstileStopsReadersOnlyWhileItsWriterWaits(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newTestRWMutex(t, b, nil)
		mustRHold(t, m)
		try := func() error { return m.TryRDo(t.Context(), func(context.Context) error { return nil }) }
		for range 600 {
			wantNoErr(t, try())
			time.Sleep(100 * ms)
		}
		ctx, cancel := context.WithCancel(t.Context())
		writer := beginCall(ctx, newTestRWMutex(t, coreOnlyBackend{b}, nil).Hold)
		time.Sleep(time.Minute)
		wantErr(t, try(), mutex.ErrHeld)
		reader := beginCall(t.Context(), m.RHold)
		wantErr(t, try(), mutex.ErrHeld)
		if time.Sleep(time.Minute); !reader.isWaiting() {
			t.Error("a reader got past the writer")
		}
		cancel()
		<-writer.done
		synctest.Wait()
		wantKeysFree(t, b, "k#turnstile")
		reader.mustSucceed(t)
	})
}

func TestTurnstileCostsNothingUnlessReadersOverlap(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newTestRWMutex(t, n, nil)
		for range 10 {
			wantNoErr(t, m.RDo(t.Context(), func(context.Context) error { time.Sleep(2 * time.Second); return nil }))
		}
		mustHold(t, m.Leased)
		beginCall(t.Context(), newTestRWMutex(t, n, nil).Hold)
		time.Sleep(5 * time.Second)
		for _, c := range n.Calls("acquire") {
			if c.Lease.Key != "k" {
				t.Fatalf("%q was asked for", c.Lease.Key)
			}
		}
	})
}

func TestSessionCloseReleasesARetryingWritersTurnstileLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		mustRHold(t, newTestRWMutex(t, b, nil))
		s, err := mutex.NewSession(coreOnlyBackend{b}, nil)
		wantNoErr(t, err)
		for range 20 {
			writeWithin(t, s.RWMutex("k"), 100*ms)
		}
		wantNoErr(t, s.Close(t.Context()))
		wantKeysFree(t, b, "k#turnstile")
	})
}
