package contest

import "context"

// gate is a client whose goroutines queue inside the process, so that only the first of them asks
// the server. A program can do that with any library. Without it, the requests of a lock that polls
// grow with its backlog, until they overload the machine. All locks of a gate must have one key.
type gate struct {
	Client
	first chan struct{} // full while a goroutine asks for the lock or holds it
}

func behindGate(c Client) gate { return gate{c, make(chan struct{}, 1)} }

func (g gate) Mutex(key string) Lock { return gateLock{g.Client.Mutex(key), g.first} }

type gateLock struct {
	inner Lock
	first chan struct{}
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
