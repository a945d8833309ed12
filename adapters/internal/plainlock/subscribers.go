package plainlock

import (
	"context"
	"log/slog"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
	"github.com/distmutex/distmutex/internal/wake"
)

// subscribers is global because the APIs of the original libraries have no long-lived object to
// keep it in: programs call New for each lock, and close nothing. The table is empty while nobody
// waits.
var subscribers = subscriberTable{byClient: make(map[goredis.UniversalClient]*sharedSubscriber)}

// idleConnTimeout is how long a connection stays open after its last waiter has left. It is long
// enough to limit dials to a few a second, and short enough that a program's tests don't report a
// goroutine leak.
const idleConnTimeout = 200 * time.Millisecond

// subscriberTable gives all waiters of a client one connection.
type subscriberTable struct {
	mu       sync.Mutex
	byClient map[goredis.UniversalClient]*sharedSubscriber
}

type sharedSubscriber struct {
	*wake.Subscriber
	users int
}

func (t *subscriberTable) join(client goredis.UniversalClient) (_ *wake.Subscriber, leave func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byClient[client]
	if s == nil {
		s = &sharedSubscriber{Subscriber: wake.New(wake.Config{
			Redis: client,
			// Failures are not logged: without a subscription, waiters are still as fast as in the
			// original library.
			Log:         slog.New(slog.DiscardHandler),
			Go:          func(f func()) { go f() },
			ClosedConns: func() uint32 { return client.PoolStats().StaleConns },
		})}
		t.byClient[client] = s
	}
	s.users++
	return s.Subscriber, func() { time.AfterFunc(idleConnTimeout, func() { t.leave(client) }) }
}

func (t *subscriberTable) leave(client goredis.UniversalClient) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byClient[client]
	s.users--
	if s.users == 0 {
		s.Close()
		delete(t.byClient, client)
	}
}

// Announces reports whether a release of key should be published through server. It returns true
// only if server is a kind of client on which waiters also subscribe. Any other client may be
// connected to a cluster, which would forward each message to all nodes.
func Announces(server goredis.Scripter, key string) bool {
	return clientForSubscribing(server, key) != nil
}

// clientForSubscribing returns the client on which to subscribe to releases of key, or nil. It
// never returns the program's mock or wrapper, only a real go-redis client, since a mock or wrapper
// does not expect calls that the original library never made. It returns nil for a cluster, since a
// cluster forwards each message to all nodes.
func clientForSubscribing(server goredis.Scripter, key string) goredis.UniversalClient {
	switch c := redisclient.Below(server).(type) {
	case *goredis.Client:
		return c
	case *goredis.AutoPipeliner:
		if _, single := redisclient.Address(c); single {
			return c
		}
	case *goredis.Ring: // use the key's shard, since shards don't forward messages to each other
		if shard, err := c.GetShardClientForKey(key); err == nil {
			return shard
		}
	}
	return nil
}

// ChannelPrefix followed by a key names the channel on which releases of that key are announced.
// All clients must agree on it.
const ChannelPrefix = "distmutex:1:wake:freed:"

// listen subscribes to the releases of key on one server, and calls report until ctx ends.
func listen(ctx context.Context, client goredis.UniversalClient, key string, report func(hint)) {
	subscriber, leave := subscribers.join(client)
	defer leave()
	listener, err := subscriber.Listen(ctx, "", ChannelPrefix+key)
	if err != nil {
		return
	}
	defer listener.Leave()
	for !listener.Live() {
		if _, err := listener.Wait(ctx, time.Hour); err != nil {
			return
		}
	}
	report(hintSubscribed)
	for {
		messages, err := listener.Wait(ctx, time.Hour)
		if err != nil {
			return
		}
		if len(messages) > 0 {
			report(hintReleased)
		}
	}
}
