package interrupt

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// memoryNode is an in-memory server for TestSearch. Its snapshot inspects only one lock, which the
// constant named key identifies. So it suits only programs that take that lock.
type memoryNode struct{ *memory.Backend }

func newMemoryNode() memoryNode { return memoryNode{memory.New(nil)} }

func (n memoryNode) snapshot() string {
	seen := must(n.Inspect(context.Background(), key))
	if !seen.Held {
		return ""
	}
	return fmt.Sprint(seen.Token, time.Now().Add(seen.Left).UnixNano())
}

// lateReleaseClient is a backend whose delayed Release can take effect after later calls for the
// same owner. All other requests stay in order. The real backends prevent such reordering, so tests
// on them can't reveal a layer that relies on the order.
type lateReleaseClient struct {
	host *host
	node memoryNode

	mu    sync.Mutex
	calls map[string]int // the number of calls of each owner
}

func openLateReleaseClient(h *host) backend.Backend {
	return &lateReleaseClient{host: h, node: storageAt(h.wire, memoryServer, newMemoryNode), calls: map[string]int{}}
}

// begin counts a call of l.Owner. The returned function reports whether that owner has made another
// call since.
func (c *lateReleaseClient) begin(l backend.Lease) (overtaken func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls[l.Owner]++
	n := c.calls[l.Owner]
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.calls[l.Owner] > n
	}
}

func (c *lateReleaseClient) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	overtaken := c.begin(want)
	return roundTrip(ctx, c.host, memoryServer, "acquire", func() (backend.Lease, error) {
		if overtaken() {
			return backend.Lease{}, errNoAnswer
		}
		return c.node.Acquire(context.Background(), want)
	})
}

func (c *lateReleaseClient) Renew(ctx context.Context, held backend.Lease) error {
	overtaken := c.begin(held)
	_, err := roundTrip(ctx, c.host, memoryServer, "renew", func() (none struct{}, _ error) {
		if overtaken() {
			return none, errNoAnswer
		}
		return none, c.node.Renew(context.Background(), held)
	})
	return err
}

func (c *lateReleaseClient) Release(ctx context.Context, held backend.Lease) error {
	c.begin(held)
	_, err := roundTrip(ctx, c.host, memoryServer, "release", func() (none struct{}, _ error) {
		return none, c.node.Release(context.Background(), held)
	})
	return err
}

func (c *lateReleaseClient) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	return roundTrip(ctx, c.host, memoryServer, "inspect", func() (backend.Inspection, error) { return c.node.Inspect(context.Background(), key) })
}
