package contest

import (
	"context"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// These are the names of the peers, the locks that are compared. barePeer is not a library: it only
// sends SET NX PX, and a script that compares and deletes.
const (
	barePeer               = "bare"
	idealPeer              = "ideal" // a computed baseline for open loads
	redsyncPeer            = "redsync"
	redislockPeer          = "redislock"
	rueidisPeer            = "rueidislock"
	distmutexPeer          = "distmutex"
	distmutexNewPeer       = "distmutex/New" // uses the program's own go-redis client
	distmutexAsyncPeer     = "distmutex/AsyncUnlock"
	distmutexLingerPeer    = "distmutex/Linger"
	distmutexUnshardedPeer = "distmutex/Unsharded"
	distmutexListenPeer    = "distmutex/Listen" // uses PostgreSQL's LISTEN
	advisoryPeer           = "advisory lock"
	concurrencyPeer        = "concurrency.Mutex"
)

// isLibrary says whether a peer is a lock that a program could use in place of distmutex.
func isLibrary(peer string) bool {
	return !strings.HasPrefix(peer, distmutexPeer) && peer != idealPeer && peer != barePeer
}

// Client is one program's connection to a lock server.
type Client interface {
	// Mutex returns a Lock for the key, for use by a single goroutine.
	Mutex(key string) Lock
	Close()
}

// Lock is the lock of one key, for use by a single goroutine.
type Lock interface {
	Lock(ctx context.Context) error
	Unlock() error
	Token() int64 // the current hold's token; 0 if the peer has no tokens
}

// openClient returns a client of the peer that s names. An untuned peer keeps its defaults, except
// for the TTL.
func openClient(s *jobSpec) (Client, error) {
	c, err := openPeer(s)
	switch {
	case err != nil:
		return nil, err
	case s.isGated():
		return withLocalQueue(c), nil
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
	case distmutexPeer, distmutexListenPeer, distmutexNewPeer, distmutexAsyncPeer, distmutexLingerPeer, distmutexUnshardedPeer:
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
