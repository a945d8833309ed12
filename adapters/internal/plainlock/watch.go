package plainlock

import (
	"context"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// ChannelPrefix followed by a key names the channel on which releases of that key are announced.
// All clients must agree on it.
const ChannelPrefix = "distmutex:1:wake:freed:"

// releaseWatch listens for the releases of a key. A try needs a majority of the servers, so an
// event counts only once a majority has reported it.
type releaseWatch struct {
	subscribed *majorityCounter
	released   *majorityCounter
	notify     func(hint)
	stop       context.CancelFunc
}

// startWatch listens for releases of key on each client that is not nil. It calls notify from other
// goroutines.
func startWatch(clients []goredis.UniversalClient, key string, notify func(hint)) *releaseWatch {
	ctx, cancel := context.WithCancel(context.Background())
	w := &releaseWatch{subscribed: newMajorityCounter(len(clients)), released: newMajorityCounter(len(clients)), notify: notify, stop: cancel}
	for i, client := range clients {
		if client != nil {
			go w.listen(ctx, i, client, ChannelPrefix+key)
		}
	}
	return w
}

// listen subscribes on one server, and counts its announcements until ctx ends.
func (w *releaseWatch) listen(ctx context.Context, server int, client goredis.UniversalClient, channel string) {
	subscriber, leave := subscribers.join(client)
	defer leave()
	listener, err := subscriber.Listen(ctx, "", channel)
	if err != nil {
		return
	}
	defer listener.Leave()
	for !listener.Live() {
		if _, err := listener.Wait(ctx, time.Hour); err != nil {
			return
		}
	}
	if w.subscribed.note(server) {
		w.notify(hintSubscribed)
	}
	for {
		messages, err := listener.Wait(ctx, time.Hour)
		if err != nil {
			return
		}
		if len(messages) > 0 && w.released.note(server) {
			w.notify(hintReleased)
		}
	}
}

// majorityCounter counts the servers that have reported an event.
type majorityCounter struct {
	servers int

	mu         sync.Mutex
	reportedBy map[int]bool
}

func newMajorityCounter(servers int) *majorityCounter {
	return &majorityCounter{servers: servers, reportedBy: make(map[int]bool)}
}

// note counts server, and reports whether that completes a majority. If so, it resets the count.
func (m *majorityCounter) note(server int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reportedBy[server] = true
	if len(m.reportedBy) <= m.servers/2 {
		return false
	}
	clear(m.reportedBy)
	return true
}

func (m *majorityCounter) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.reportedBy)
}
