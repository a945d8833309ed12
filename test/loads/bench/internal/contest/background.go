package contest

import (
	"context"
	"sync"
)

// asyncUnlockClient releases its locks in background goroutines, as a program can do with any
// library. Each of its locks may be used for only one cycle.
type asyncUnlockClient struct {
	Client
	releases   sync.WaitGroup
	releaseErr chan error // an earlier release's error, which the next Unlock returns
}

func withAsyncUnlock(c Client) *asyncUnlockClient {
	return &asyncUnlockClient{Client: c, releaseErr: make(chan error, 1)}
}

func (b *asyncUnlockClient) Mutex(key string) Lock { return asyncUnlockLock{b.Client.Mutex(key), b} }

func (b *asyncUnlockClient) Close() {
	b.releases.Wait()
	b.Client.Close()
}

type asyncUnlockLock struct {
	inner Lock
	b     *asyncUnlockClient
}

func (l asyncUnlockLock) Lock(ctx context.Context) error { return l.inner.Lock(ctx) }
func (l asyncUnlockLock) Token() int64                   { return l.inner.Token() }

func (l asyncUnlockLock) Unlock() error {
	l.b.releases.Go(func() {
		if err := l.inner.Unlock(); err != nil {
			select {
			case l.b.releaseErr <- err:
			default:
			}
		}
	})
	select {
	case err := <-l.b.releaseErr:
		return err
	default:
		return nil
	}
}
