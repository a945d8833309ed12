package contest

import (
	"context"
	"sync"
)

// gatedClient is a client whose goroutines queue inside the process, so that only the first of them
// asks the server. A program can do that with any library. Without it, the requests of a lock that
// polls grow with its backlog, until they overload the machine.
type gatedClient struct {
	Client
	firstByKey sync.Map // maps each key to its channel gateLock.first
}

func withLocalQueue(c Client) *gatedClient { return &gatedClient{Client: c} }

func (g *gatedClient) Mutex(key string) Lock {
	first, _ := g.firstByKey.LoadOrStore(key, make(chan struct{}, 1))
	return gateLock{g.Client.Mutex(key), first.(chan struct{})}
}

type gateLock struct {
	inner Lock
	first chan struct{} // full while a goroutine asks for the lock or holds it
}

func (l gateLock) Lock(ctx context.Context) error {
	select {
	case l.first <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	err := l.inner.Lock(ctx)
	if err != nil {
		<-l.first
	}
	return err
}

func (l gateLock) Unlock() error {
	err := l.inner.Unlock()
	<-l.first
	return err
}

func (l gateLock) Token() int64 { return l.inner.Token() }
