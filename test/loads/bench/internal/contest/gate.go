package contest

import (
	"context"
	"sync"
)

// gatedClient wraps a Client so that goroutines queue inside the process, and only the first
// goroutine for each key contacts the server. Any program could add such a queue. Without the
// queue, a polling library sends more requests as more callers wait, until the machine is
// overloaded.
type gatedClient struct {
	Client
	gateByKey sync.Map // maps each key to the channel that its gateLocks share
}

func withLocalQueue(c Client) *gatedClient { return &gatedClient{Client: c} }

func (g *gatedClient) Mutex(key string) Lock {
	first, _ := g.gateByKey.LoadOrStore(key, make(chan struct{}, 1))
	return gateLock{g.Client.Mutex(key), first.(chan struct{})}
}

type gateLock struct {
	inner Lock
	gate  chan struct{} // full while a goroutine asks for the lock or holds it
}

func (l gateLock) Lock(ctx context.Context) error {
	select {
	case l.gate <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	err := l.inner.Lock(ctx)
	if err != nil {
		<-l.gate
	}
	return err
}

func (l gateLock) Unlock() error {
	err := l.inner.Unlock()
	<-l.gate
	return err
}

func (l gateLock) Token() int64 { return l.inner.Token() }
