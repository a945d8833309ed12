package etcd

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/connectivity"

	"github.com/distmutex/distmutex/backend"
)

func isClosed(l *link) bool { return l.conn.GetState() == connectivity.Shutdown }

func TestOnlyAnUnresponsiveConnectionIsReplaced(t *testing.T) {
	send := func(t *testing.T, c *cluster, within time.Duration) {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		_, _, _ = c.txn(ctx, &pb.TxnRequest{}) // the tests check the link, not the result
	}
	runInBubble(t, "silent, and then failing", func(t *testing.T) {
		c := (&fakeEtcdServer{answer: answersInOrder(errSilence, nil, rpctypes.ErrGRPCNoLeader)}).connect(t, "a")
		send(t, c, testTimeout/10)
		own := c.links.current
		send(t, c, testTimeout)
		if own == c.links.shared || c.links.current != own {
			t.Fatal("after a silence the backend does not keep to a link of its own")
		}
		send(t, c, testTimeout)
		wantEqual(t, "whether it is back on the client's link", c.links.current == c.links.shared, true)
		wantEqual(t, "whether its own is closed", isClosed(own), true)
	})
	runInBubble(t, "the caller is impatient", func(t *testing.T) {
		c := (&fakeEtcdServer{answer: answersInOrder(errSilence)}).connect(t, "a")
		send(t, c, testTimeout/20)
		wantEqual(t, "dials", c.links.dials, 0)
	})
	runInBubble(t, "another request is answered", func(t *testing.T) {
		c := (&fakeEtcdServer{answer: answersInOrder(errSilence)}).connect(t, "a")
		time.AfterFunc(time.Second, func() { send(t, c, testTimeout) })
		send(t, c, testTimeout)
		wantEqual(t, "dials", c.links.dials, 0)
	})
}

func TestRedialRotatesMembersAndClosesUnusedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := new(fakeEtcdServer)
		s := m.connect(t, "a", "b").links
		redial := func(silent *link) {
			s.redial(silent)
			s.current.conn.Connect()
			synctest.Wait()
		}
		s.shared.conn.Connect()
		synctest.Wait()
		m.dialled = nil

		redial(s.shared)
		first := s.take()
		// A second request that got no answer on the shared link asks for a redial too.
		redial(s.shared)
		redial(first)
		s.abandon(first)
		wantEqual(t, "whether a link in use is closed", isClosed(first), false)
		s.giveBack(first)
		wantEqual(t, "whether it is closed afterwards", isClosed(first), true)

		redial(s.current)
		last := s.current
		s.close()
		redial(s.current)
		wantEqual(t, "the members that were dialled", m.dialled, []string{"a", "b", "a"})
		wantEqual(t, "whether the last link is closed", isClosed(last), true)
		wantEqual(t, "whether the client's is closed", isClosed(s.shared), false)
	})
}

func TestRequestsSucceedWithinASecondOfALongOutagesEnd(t *testing.T) {
	const outage = 10 * time.Minute
	for _, members := range [][]string{{"a"}, {"a", "b", "c"}} {
		for _, pause := range []time.Duration{time.Second / 4, outage / 2} {
			synctest.Test(t, func(t *testing.T) {
				m := &fakeEtcdServer{answer: answersInOrder(), down: members}
				c := m.connect(t, members...)
				for range outage / pause {
					_, _, err := c.txn(t.Context(), &pb.TxnRequest{})
					wantErrorIs(t, "txn in the outage", err, backend.ErrUnavailable)
					time.Sleep(pause)
				}
				m.mu.Lock()
				m.down = members[:len(members)-1]
				dials := len(m.dialled)
				m.mu.Unlock()
				if most := len(members) * int(outage.Seconds()+30); dials > most {
					t.Errorf("got %d dials, want at most %d", dials, most)
				}
				time.Sleep(time.Second)
				_, _, err := c.txn(t.Context(), &pb.TxnRequest{})
				wantErrorIs(t, "txn after the outage", err, nil)
			})
		}
	}
}

func TestRequestsReturnToTheClientsLinkAfterAnOutage(t *testing.T) {
	for _, connectTime := range []time.Duration{0, testTimeout / 2} {
		synctest.Test(t, func(t *testing.T) {
			members := []string{"a", "b", "c"}
			m := &fakeEtcdServer{answer: answersInOrder(), down: members}
			c := m.connect(t, members...)
			for range 100 {
				_, _, _ = c.txn(t.Context(), &pb.TxnRequest{})
				time.Sleep(time.Second / 4)
			}
			m.mu.Lock()
			m.down, m.connectTime = nil, connectTime
			m.mu.Unlock()
			for began := time.Now(); time.Since(began) < 3*time.Minute; time.Sleep(time.Second / 4) {
				_, _, _ = c.txn(t.Context(), &pb.TxnRequest{})
			}
			wantEqual(t, "whether it is back on the client's link", c.links.current == c.links.shared, true)
			_, _, err := c.txn(t.Context(), &pb.TxnRequest{})
			wantErrorIs(t, "txn after the outage", err, nil)
		})
	}
}

func TestDialledMemberIsLeftWhenTheClientDropsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(fakeEtcdServer).connect(t, "a").links
		s.redial(s.shared)
		s.client.SetEndpoints("b", "a")
		wantEqual(t, "whether it keeps a member that is still listed", s.take() != s.shared, true)
		s.client.SetEndpoints("b")
		wantEqual(t, "whether it is back on the client's link", s.take() == s.shared, true)
	})
}

// Only the race detector can fail this test.
func TestDialDoesNotRaceWithSetEndpoints(t *testing.T) {
	s := new(fakeEtcdServer).connect(t, "a").links
	defer s.close()
	var running sync.WaitGroup
	running.Go(func() {
		for range 1000 {
			s.client.SetEndpoints("a")
			runtime.Gosched()
		}
	})
	for range 1000 {
		s.redial(s.current)
	}
	running.Wait()
}

func TestRedialledConnectionCanLogInByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := clusterWithExpiredAuthToken(t)
		c.links.redial(c.links.shared)
		c.links.shared.conn.Close()
		_, _, err := c.txn(t.Context(), &pb.TxnRequest{})
		wantErrorIs(t, "txn", err, nil)
	})
}
