package quorum_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// An owner with a bare majority holds the key. A TryLock is told so, and does not retry as it does
// after a split vote.
func TestBareMajorityIsAHolder(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(make([]backend.Token, nodes)...)
				majority := []int{0, 1, 2}[:nodes/2+1]
				mustAcquire(t, c.client(t, nil, only(majority...)), "a")
				_, err := c.client(t, nil, only(majority...)).Acquire(t.Context(), lease("b"))
				if !errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrSplit) {
					t.Errorf("got %v, want that another holds it", err)
				}
			})
		})
	}
}

// Two nodes of five may not have heard yet of a release that has succeeded. A client that has
// set a third aside finds no majority free then, and is told so: asking again, as TryLock does,
// gets the lock.
func TestLockJustReleasedIsNotTakenForHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		holder := c.client(t, nil, func(node int, op string, _ backend.Lease) fate {
			if op == "release" && node >= 3 {
				return fate{there: 10 * ms}
			}
			return fate{there: ms / 2, back: ms / 2}
		})
		q := c.client(t, nil, func(node int, _ string, _ backend.Lease) fate {
			return fate{there: ms / 2, back: ms / 2, lost: node == 0}
		})
		other := lease("other")
		other.Key = "another"
		if _, err := q.Acquire(t.Context(), other); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * ms) // until node 0 is set aside
		for _, s := range c {
			s.wipe()
		}

		held := func() {
			l := lease(fmt.Sprint("holder ", time.Now().UnixNano()))
			l.Ticket = "1"
			got, err := holder.Acquire(t.Context(), l)
			if err == nil {
				time.Sleep(10 * ms)
				err = holder.Release(t.Context(), got)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		held()
		if _, err := q.Acquire(t.Context(), lease("a")); !errors.Is(err, backend.ErrSplit) {
			t.Errorf("got %v, want ErrSplit", err)
		}
		time.Sleep(100 * ms)
		held()
		m, err := mutex.New(q, "k", nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.TryLock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Clients that split the nodes get ErrSplit even if all nodes granted the same token, as nodes do
// that count from one, or if the nodes don't report tokens.
func TestEqualTokensOfSeveralAreASplitVote(t *testing.T) {
	for _, tell := range []bool{true, false} {
		t.Run(fmt.Sprint("nodes tell tokens: ", tell), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(0, 0, 0)
				var clients sync.WaitGroup
				for i := range c {
					c[i].tells = tell
					q := c.client(t, nil, func(node int, _ string, _ backend.Lease) fate {
						if node == i {
							return fate{there: ms / 4}
						}
						return fate{there: ms / 2}
					})
					clients.Go(func() {
						l := lease(fmt.Sprint(i))
						if _, err := q.Acquire(t.Context(), l); !errors.Is(err, backend.ErrSplit) {
							t.Errorf("client %d: got %v, want ErrSplit", i, err)
						}
					})
				}
				clients.Wait()
			})
		})
	}
}

// Attempts of the same microsecond have equal tokens. Each may hear of its own grant only after the
// refusals, which then look like those for one holder.
func TestSplitVoteIsSeenBeforeTheOwnGrantArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		for _, s := range c {
			s.tells = true
			s.clocked = true
		}
		var clients sync.WaitGroup
		for i := range c {
			q := c.client(t, nil, func(node int, _ string, _ backend.Lease) fate {
				if node == i {
					return fate{there: ms / 4, back: 50 * ms}
				}
				return fate{there: ms}
			})
			clients.Go(func() {
				began := time.Now()
				_, err := q.Acquire(t.Context(), lease(fmt.Sprint(i)))
				if took := time.Since(began); !errors.Is(err, backend.ErrSplit) || took > ms {
					t.Errorf("client %d: got %v after %v, want ErrSplit without a wait for the slow node", i, err, took)
				}
			})
		}
		clients.Wait()
	})
}

// Of many that try at the same moment one gets the lock.
func TestOneOfThoseWhoTryGetsIt(t *testing.T) {
	for round := range 30 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(0, 0, 0, 0, 0)
			var tries, holders sync.WaitGroup
			var locked atomic.Int32
			tried := make(chan struct{})
			for i := range 20 {
				m, err := mutex.New(c.client(t, nil, func(node int, op string, _ backend.Lease) fate {
					drawn := crc32.ChecksumIEEE(fmt.Append(nil, round, i, node, op))
					return fate{there: ms + time.Duration(drawn)%ms, back: ms}
				}), "k", nil)
				if err != nil {
					t.Fatal(err)
				}
				tries.Add(1)
				holders.Go(func() {
					err := m.TryLock(t.Context())
					tries.Done()
					if err != nil {
						return
					}
					locked.Add(1)
					<-tried
					if err := m.Unlock(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			tries.Wait()
			close(tried)
			holders.Wait()
			if n := locked.Load(); n != 1 {
				t.Errorf("round %d: %d of 20 had the lock, want one", round, n)
			}
		})
	}
}
