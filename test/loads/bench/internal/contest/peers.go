package contest

import (
	"context"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// The names of the peers. bare is no library: it only sends SET NX PX and a script that compares and deletes.
const (
	barePeer               = "bare"
	idealPeer              = "ideal" // computed, for an open load
	redsyncPeer            = "redsync"
	redislockPeer          = "redislock"
	rueidisPeer            = "rueidislock"
	distmutexPeer          = "distmutex"
	distmutexNewPeer       = "distmutex/New" // on the program's own client
	distmutexAsyncPeer     = "distmutex/AsyncUnlock"
	distmutexUnshardedPeer = "distmutex/Unsharded"
	distmutexListenPeer    = "distmutex/Listen" // on PostgreSQL
	advisoryPeer           = "advisory lock"
	concurrencyPeer        = "concurrency.Mutex"
)

// isLibrary says whether a peer is a lock that a program could use in place of distmutex.
func isLibrary(peer string) bool {
	return !strings.HasPrefix(peer, distmutexPeer) && peer != idealPeer && peer != barePeer
}

// Client is one program's connection to a lock server.
type Client interface {
	// Mutex makes the lock of a key, for one goroutine.
	Mutex(key string) Lock
	Close()
}

// Lock is one goroutine's.
type Lock interface {
	Lock(ctx context.Context) error
	Unlock() error
	Token() int64 // of the hold; 0 if the peer has none
}

// openClient makes a client of a peer. Unless it is tuned, it has its own defaults but for the term.
func openClient(s *jobSpec) (Client, error) {
	c, err := openPeer(s)
	switch {
	case err != nil:
		return nil, err
	case s.isGated():
		return behindGate(c), nil
	case s.isTuned() && s.Distinct:
		return withAsyncUnlock(c), nil
	}
	return c, nil
}

func openPeer(s *jobSpec) (Client, error) {
	switch withoutTuning(s.Peer) {
	case barePeer:
		if len(s.Addrs) > 1 {
			return newBareQuorumClient(s), nil
		}
		return newBare(s)
	case redsyncPeer:
		return newRedsync(s)
	case redislockPeer:
		return newRedislock(s)
	case rueidisPeer:
		return newRueidis(s)
	case advisoryPeer:
		return newAdvisory(s)
	case concurrencyPeer:
		return newConcurrency(s)
	case distmutexPeer, distmutexListenPeer, distmutexNewPeer, distmutexAsyncPeer, distmutexUnshardedPeer:
		return openDistmutex(s)
	}
	return nil, fmt.Errorf("there is no peer %q", s.Peer)
}

func dialRedis(addr string) *goredis.Client { return goredis.NewClient(&goredis.Options{Addr: addr}) }

func closeAll(clients []goredis.UniversalClient) {
	for _, c := range clients {
		c.Close()
	}
}

// sleep says whether d passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
