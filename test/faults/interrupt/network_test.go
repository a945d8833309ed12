package interrupt

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
)

const (
	oneWayLatency = 200 * time.Microsecond
	readTimeout   = 500 * time.Millisecond // how long a client waits for a reply that never comes
)

var errNoAnswer = fmt.Errorf("%w: no answer", backend.ErrUnavailable)

// messageFate is what the network does to a message.
type messageFate int

const (
	delivered messageFate = iota
	requestLost
	replyLost
	requestLate // the request arrives when the outage ends
)

// network connects one process to the nodes. Its zero value is healthy.
type network struct {
	mu             sync.Mutex
	down           bool
	rule           *fateRule
	lateDeliveries []func()
}

// fateRule says whether the messages of one backend call are lost or delayed. It matches the owner
// by prefix, since a quorum may add a suffix for each node.
type fateRule struct {
	key, owner string
	fate       messageFate
}

// setFate makes the network lose or delay the messages for a key and owner, as f says, until stop
// is called.
func (n *network) setFate(key, owner string, f messageFate) (stop func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rule = &fateRule{key, owner, f}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.rule = nil
	}
}

// cut starts an outage, during which all messages are lost.
func (n *network) cut() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down = true
}

// restore ends the outage. It first delivers the delayed requests in order, since backend.Backend
// promises that they take effect before later calls.
func (n *network) restore() {
	n.mu.Lock()
	late := n.lateDeliveries
	n.lateDeliveries, n.rule = nil, nil
	n.mu.Unlock()
	for _, deliver := range late {
		deliver()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down = false
}

// route returns whether a request is delivered, lost or delayed. For a delayed request it saves
// deliver, to be called when the outage ends.
func (n *network) route(l backend.Lease, deliver func()) messageFate {
	n.mu.Lock()
	defer n.mu.Unlock()
	if d := n.rule; d != nil && d.key == l.Key && strings.HasPrefix(l.Owner, d.owner) {
		if d.fate == requestLate {
			n.lateDeliveries = append(n.lateDeliveries, deliver)
		}
		return d.fate
	}
	if n.down {
		return requestLost
	}
	return delivered
}

func (n *network) isDown() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.down
}

// remoteNode is a memory backend behind a simulated network. Like Redis, it has a maximum TTL, and
// it starts the term of a delayed request when the request arrives.
type remoteNode struct {
	net  *network
	node *memory.Backend
}

// send carries one request to the node, and its reply back.
func send[T any](ctx context.Context, k remoteNode, op string, l backend.Lease, request func(context.Context, backend.Lease) (T, error)) (T, error) {
	var none T
	if l.TTL > maxTTL {
		return none, &backend.InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, more than %v", l.TTL, maxTTL)}
	}
	if err := ctx.Err(); err != nil {
		return none, &backend.Error{Op: op, Key: l.Key, Err: err}
	}
	f := k.net.route(l, func() {
		// The short timeout keeps a delayed Wait from blocking.
		ctx, cancel := context.WithTimeout(context.Background(), time.Microsecond)
		defer cancel()
		l := l
		l.Start = time.Now()
		_, _ = request(ctx, l)
	})
	if f == delivered || f == replyLost {
		time.Sleep(oneWayLatency)
		reply, err := request(ctx, l)
		time.Sleep(oneWayLatency)
		if f == delivered && !k.net.isDown() {
			return reply, err
		}
	}
	if !sleep.For(ctx, readTimeout) {
		return none, &backend.Error{Op: op, Key: l.Key, Err: ctx.Err()}
	}
	return none, &backend.Error{Op: op, Key: l.Key, Err: errNoAnswer}
}

// sendVoid is send for a request whose reply is only an error.
func sendVoid(ctx context.Context, k remoteNode, op string, l backend.Lease, request func(context.Context, backend.Lease) error) error {
	_, err := send(ctx, k, op, l, func(ctx context.Context, l backend.Lease) (struct{}, error) {
		return struct{}{}, request(ctx, l)
	})
	return err
}

func (remoteNode) MaxTTL() time.Duration { return maxTTL }

func (k remoteNode) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	return send(ctx, k, "acquire", l, k.node.Acquire)
}

func (k remoteNode) Wait(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	return send(ctx, k, "wait", l, k.node.Wait)
}

func (k remoteNode) Renew(ctx context.Context, l backend.Lease) error {
	return sendVoid(ctx, k, "renew", l, k.node.Renew)
}

func (k remoteNode) Release(ctx context.Context, l backend.Lease) error {
	return sendVoid(ctx, k, "release", l, k.node.Release)
}

func (k remoteNode) Describe(ctx context.Context, l backend.Lease, by backend.Holder) error {
	return sendVoid(ctx, k, "describe", l, func(ctx context.Context, l backend.Lease) error {
		return k.node.Describe(ctx, l, by)
	})
}

func (k remoteNode) Park(ctx context.Context, l backend.Lease, d time.Duration, by backend.Holder) error {
	return sendVoid(ctx, k, "park", l, func(ctx context.Context, l backend.Lease) error {
		return backend.Resolve(k.node).Park(ctx, l, d, by)
	})
}

func (k remoteNode) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		// Fail without sending a request. CanTransfer passes empty leases, which end here.
		return backend.Lease{}, err
	}
	return send(ctx, k, "transfer", to, func(ctx context.Context, to backend.Lease) (backend.Lease, error) {
		return k.node.Transfer(ctx, from, to)
	})
}

func (k remoteNode) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	return send(ctx, k, "revoke", backend.Lease{Key: key}, func(ctx context.Context, _ backend.Lease) (time.Duration, error) {
		return k.node.Revoke(ctx, key, token)
	})
}

func (k remoteNode) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	return send(ctx, k, "inspect", backend.Lease{Key: key}, func(ctx context.Context, _ backend.Lease) (backend.Inspection, error) {
		return k.node.Inspect(ctx, key)
	})
}

func (k remoteNode) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	return send(ctx, k, "list", backend.Lease{Key: prefix}, func(ctx context.Context, _ backend.Lease) ([]backend.Listing, error) {
		return backend.Resolve(k.node).List(ctx, prefix)
	})
}
