package contest

import (
	"context"
	"sync"
)

// background is a client whose locks are released in goroutines, as a program can do with any
// library. Each of its locks is for one cycle.
type background struct {
	Client
	releases sync.WaitGroup
	failed   chan error // of an earlier release, for the next Unlock
}

func inBackground(c Client) *background { return &background{Client: c, failed: make(chan error, 1)} }

func (b *background) Mutex(key string) Lock { return backgroundLock{b.Client.Mutex(key), b} }

func (b *background) Close() {
	b.releases.Wait()
	b.Client.Close()
}

type backgroundLock struct {
	inner Lock
	b     *background
}

func (l backgroundLock) Lock(ctx context.Context) error { return l.inner.Lock(ctx) }
func (l backgroundLock) Token() int64                   { return l.inner.Token() }

func (l backgroundLock) Unlock() error {
	l.b.releases.Go(func() {
		if err := l.inner.Unlock(); err != nil {
			select {
			case l.b.failed <- err:
			default:
			}
		}
	})
	select {
	case err := <-l.b.failed:
		return err
	default:
		return nil
	}
}
