package plainlock

import (
	"context"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// ChannelPrefix and a key together name the channel on which releases of that key are announced.
const ChannelPrefix = "distmutex:1:wake:freed:"

// watch listens for releases. A try needs a majority of the servers, so only what a majority says counts.
type watch struct {
	subscribed *majority
	released   *majority
	stop       context.CancelFunc
}

func startWatch(servers []goredis.Scripter, keys []string) *watch {
	ctx, cancel := context.WithCancel(context.Background())
	w := &watch{subscribed: newMajority(len(servers)), released: newMajority(len(servers)), stop: cancel}
	var channels []string
	for _, key := range keys {
		channels = append(channels, ChannelPrefix+key)
	}
	for i, server := range servers {
		if client := subscribable(server, keys[0]); client != nil {
			go w.listen(ctx, i, client, channels)
		}
	}
	return w
}

// listen notes what one server says, until ctx ends.
func (w *watch) listen(ctx context.Context, server int, client goredis.UniversalClient, channels []string) {
	subscriber, leave := subscribers.join(client)
	defer leave()
	listener, err := subscriber.Listen(ctx, "", channels...)
	if err != nil {
		return
	}
	defer listener.Leave()
	for !listener.Live() {
		if _, err := listener.Wait(ctx, time.Hour); err != nil {
			return
		}
	}
	w.subscribed.note(server)
	for {
		messages, err := listener.Wait(ctx, time.Hour)
		if err != nil {
			return
		}
		if len(messages) > 0 {
			w.released.note(server)
		}
	}
}

// majority signals each time that more than half of the servers have been noted.
type majority struct {
	reached chan struct{}
	servers int

	mu    sync.Mutex
	noted map[int]bool
}

func newMajority(servers int) *majority {
	return &majority{reached: make(chan struct{}, 1), servers: servers, noted: make(map[int]bool)}
}

func (m *majority) note(server int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noted[server] = true
	if len(m.noted) <= m.servers/2 {
		return
	}
	clear(m.noted)
	select {
	case m.reached <- struct{}{}:
	default:
	}
}

func (m *majority) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.noted)
	select {
	case <-m.reached:
	default:
	}
}
