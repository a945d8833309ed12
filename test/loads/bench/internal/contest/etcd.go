package contest

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// startEtcd starts etcd with a single member. More members would be unrealistic here, since they
// would share one disk and the same CPU cores.
func (h *fakeTB) startEtcd() *serverSet {
	c := etcdtest.Start(h, etcdtest.Options{Fsync: true})
	return &serverSet{addrs: c.Endpoints(), version: c.Version}
}

func (h *fakeTB) etcdRequests(addr string) timedRequests {
	c := etcdtest.Connect(h, clientv3.Config{Endpoints: []string{addr}})
	return timedRequests{
		read: func(ctx context.Context) error {
			_, err := c.Get(ctx, "writes", clientv3.WithSerializable())
			return err
		},
		write: func(ctx context.Context) error {
			_, err := c.Put(ctx, "writes", "")
			return err
		},
	}
}

func dialEtcd(s *jobSpec) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: s.Addrs, Logger: zap.NewNop()})
}

func openDistmutexOnEtcd(s *jobSpec) (*distmutexClient, error) {
	c, err := dialEtcd(s)
	if err != nil {
		return nil, err
	}
	b, err := etcd.New(c, nil)
	if err != nil {
		return nil, err
	}
	return newDistmutexClient(s, b, func() { b.Close(cancelledContext()); c.Close() })
}

// concurrencyClient uses etcd's concurrency.Mutex, with one lease for all locks. Such a lock
// belongs to the whole etcd session, so each goroutine needs its own client.
type concurrencyClient struct{ session *concurrency.Session }

func newConcurrency(s *jobSpec) (concurrencyClient, error) {
	c, err := dialEtcd(s)
	if err != nil {
		return concurrencyClient{}, err
	}
	session, err := concurrency.NewSession(c, concurrency.WithTTL(int(lockTTL/time.Second)))
	return concurrencyClient{session}, err
}

// Close closes the client without revoking its etcd lease, since the server is about to stop.
func (c concurrencyClient) Close() {
	c.session.Orphan()
	c.session.Client().Close()
}

func (c concurrencyClient) Mutex(key string) Lock {
	return concurrencyLock{concurrency.NewMutex(c.session, key)}
}

type concurrencyLock struct{ m *concurrency.Mutex }

func (l concurrencyLock) Lock(ctx context.Context) error { return l.m.Lock(ctx) }
func (l concurrencyLock) Unlock() error                  { return l.m.Unlock(context.Background()) }

// Token is the revision at which the lock was acquired.
func (l concurrencyLock) Token() int64 { return l.m.Header().Revision }
