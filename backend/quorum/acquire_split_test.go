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

// If an owner holds the key on a bare majority, Acquire must return ErrHeld and not ErrSplit, which
// would make TryLock retry.
func TestLockHeldOnBareMajorityIsNotASplitVote(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(make([]backend.Token, nodes)...)
				majority := []int{0, 1, 2}[:nodes/2+1]
				mustAcquire(t, c.newClient(t, nil, reachOnly(majority...)), "a")
				_, err := c.newClient(t, nil, reachOnly(majority...)).Acquire(t.Context(), leaseFor("b"))
				if !errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrSplit) {
					t.Errorf("got %v, want that another holds it", err)
				}
			})
		})
	}
}

// Release can return while two nodes of five still have the key. If the next client has set a third
// node aside, only two nodes grant its Acquire, and it gets ErrSplit. Asking again, as TryLock
// does, gets the lock.
func TestJustReleasedLockIsASplitVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		holder := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			if op == "release" && node >= 3 {
				return messageFate{requestDelay: 10 * ms}
			}
			return messageFate{requestDelay: ms / 2, replyDelay: ms / 2}
		})
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: ms / 2, replyDelay: ms / 2, requestLost: node == 0}
		})
		other := leaseFor("other")
		other.Key = "another"
		if _, err := q.Acquire(t.Context(), other); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * ms) // until node 0 is set aside
		for _, s := range c {
			s.wipe()
		}

		held := func() {
			l := leaseFor(fmt.Sprint("holder ", time.Now().UnixNano()))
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
		if _, err := q.Acquire(t.Context(), leaseFor("a")); !errors.Is(err, backend.ErrSplit) {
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

// Clients that split the vote must get ErrSplit even if the tokens don't tell them apart. That
// happens if the nodes don't report tokens, or if all nodes grant the same token because they all
// count from one.
func TestRivalsWithEqualTokensGetErrSplit(t *testing.T) {
	for _, tell := range []bool{true, false} {
		t.Run(fmt.Sprint("nodes tell tokens: ", tell), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(0, 0, 0)
				var clients sync.WaitGroup
				for i := range c {
					c[i].reportsHolderToken = tell
					q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
						if node == i {
							return messageFate{requestDelay: ms / 4}
						}
						return messageFate{requestDelay: ms / 2}
					})
					clients.Go(func() {
						l := leaseFor(fmt.Sprint(i))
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

// Attempts that start in the same microsecond have equal tokens, so two rivals can look like one
// holder. An attempt must still return ErrSplit, even if the refusals arrive before its own grant.
func TestSplitVoteIsSeenBeforeTheOwnGrantArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		for _, s := range c {
			s.reportsHolderToken = true
			s.timeBasedTokens = true
		}
		var clients sync.WaitGroup
		for i := range c {
			q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
				if node == i {
					return messageFate{requestDelay: ms / 4, replyDelay: 50 * ms}
				}
				return messageFate{requestDelay: ms}
			})
			clients.Go(func() {
				began := time.Now()
				_, err := q.Acquire(t.Context(), leaseFor(fmt.Sprint(i)))
				if took := time.Since(began); !errors.Is(err, backend.ErrSplit) || took > ms {
					t.Errorf("client %d: got %v after %v, want ErrSplit without a wait for the slow node", i, err, took)
				}
			})
		}
		clients.Wait()
	})
}

// While a key's last token is ahead of the clock, all nodes grant the next one, so rivals have equal
// tokens. One of them must get the lock, even if each hears of its own grant last.
func TestOneTryLockSucceedsWhileTokensAreAheadOfTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead := backend.Token(time.Now().Add(time.Minute).UnixMicro())
		c := newCluster(ahead, ahead, ahead)
		for _, s := range c {
			s.reportsHolderToken = true
			s.timeBasedTokens = true
		}
		var clients sync.WaitGroup
		var locked atomic.Int32
		for i := range c {
			m, err := mutex.New(c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
				if node == i {
					return messageFate{requestDelay: ms / 4, replyDelay: 2 * ms}
				}
				return messageFate{requestDelay: ms}
			}), "k", nil)
			if err != nil {
				t.Fatal(err)
			}
			clients.Go(func() {
				if m.TryLock(t.Context()) != nil {
					return
				}
				locked.Add(1)
				time.Sleep(5 * time.Second) // until the others have given up
				if err := m.Unlock(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		clients.Wait()
		if n := locked.Load(); n != 1 {
			t.Errorf("%d of 3 had the lock, want one", n)
		}
	})
}

// If many clients call TryLock at the same moment, exactly one gets the lock.
func TestOneOfManyConcurrentTryLocksSucceeds(t *testing.T) {
	for round := range 30 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(0, 0, 0, 0, 0)
			var tries, holders sync.WaitGroup
			var locked atomic.Int32
			tried := make(chan struct{})
			for i := range 20 {
				m, err := mutex.New(c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
					drawn := crc32.ChecksumIEEE(fmt.Append(nil, round, i, node, op))
					return messageFate{requestDelay: ms + time.Duration(drawn)%ms, replyDelay: ms}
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
