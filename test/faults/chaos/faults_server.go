package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const ms = time.Millisecond

func killAndRestart(n *nemesis, s *injection) {
	h := n.host(s.Nodes[0])
	h.Kill()
	s.pause(0, 2*time.Second)
	h.Restart()
}

func killAndWipe(n *nemesis, s *injection) {
	h := n.host(s.Nodes[0])
	h.Kill()
	s.failed(h.wipe())
	s.pause(0, 300*ms)
	h.Restart()
}

func killTwice(n *nemesis, s *injection) {
	killAndWipe(n, s)
	s.pause(0, n.quarantineTime())
	killAndWipe(n, s)
}

// restartWithOlderData imitates a loss of power: the last writes are missing.
func restartWithOlderData(n *nemesis, s *injection) {
	h := n.host(s.Nodes[0])
	if s.failed(h.copyData()) {
		return
	}
	s.pause(50*ms, time.Second)
	h.Kill()
	s.failed(h.restoreData())
	h.Restart()
}

// rollingRestart restarts the nodes one after the other. It chooses at random whether they keep
// their data, and whether each restart waits until the previous node's quarantine has ended.
func rollingRestart(n *nemesis, s *injection) {
	forgets, space := s.rng.IntN(2) == 0, 300*ms
	if s.rng.IntN(2) == 0 {
		space = n.quarantineTime() + 300*ms
	}
	for _, node := range s.Nodes {
		h := n.host(node)
		h.Kill()
		if forgets {
			s.failed(h.wipe())
		}
		h.Restart()
		s.pause(space-300*ms, space)
	}
}

func wipeAll(n *nemesis, s *injection) {
	for _, node := range s.Nodes {
		n.host(node).Kill()
		s.failed(n.host(node).wipe())
	}
	for _, node := range s.Nodes {
		n.host(node).Restart()
	}
}

// flushNodes sends FLUSHALL to running servers. A client that has never seen a flushed server
// before can't detect the data loss, and trusts the server. If the server's record shows that
// such a client was the first to reach it after the flush, the injection is flagged as outside the
// guarantees.
func flushNodes(n *nemesis, s *injection) {
	for _, node := range s.Nodes {
		s.failed(n.host(node).do("flushall"))
	}
	if n.Nodes == 1 {
		return // only the nodes of a quorum have a record
	}
	for _, node := range s.Nodes {
		for range 100 {
			record, err := withClient(n.host(node), func(ctx context.Context, c *goredis.Client) (string, error) {
				return c.Get(ctx, "distmutex:1:node\x00").Result()
			})
			if f := strings.Fields(record); err == nil && len(f) == 6 {
				s.exceededGuarantees = s.exceededGuarantees || f[3] == "0"
				break
			}
			time.Sleep(10 * ms)
		}
	}
}

// promoteLaggingReplica replaces a server by a replica that lacks its last writes.
func promoteLaggingReplica(n *nemesis, s *injection) {
	n.spareMu.Lock()
	defer n.spareMu.Unlock()
	node := s.Nodes[0]
	if s.failed(n.spare.follow(n.host(node))) || s.failed(n.spare.becomePrimary()) {
		return
	}
	s.pause(0, time.Second)
	n.swapWithSpare(node)
	n.spare.Kill()
	s.failed(n.spare.wipe())
	n.spare.Restart()
}

// resyncFromOther replaces a server's data with a copy from another server.
func resyncFromOther(n *nemesis, s *injection) {
	h, other := n.host(s.Nodes[0]), n.spare
	if n.Nodes > 1 {
		other = n.host((s.Nodes[0] + 1 + s.rng.IntN(n.Nodes-1)) % n.Nodes)
	}
	err := h.follow(other)
	if s.failed(h.becomePrimary()) {
		h.Restart() // the server must not stay a replica
	}
	s.failed(err)
}

func freezeNodes(n *nemesis, s *injection) {
	for _, node := range s.Nodes {
		n.host(node).Freeze()
	}
	s.pause(50*ms, 5*n.TTL/2)
	for _, node := range s.Nodes {
		n.host(node).Thaw()
	}
}

func killConnections(n *nemesis, s *injection) {
	s.failed(n.host(s.Nodes[0]).do("client", "kill", "type", "normal"))
}

func flushScripts(n *nemesis, s *injection) { s.failed(n.host(s.Nodes[0]).do("script", "flush")) }

func outOfMemory(n *nemesis, s *injection) {
	h := n.host(s.Nodes[0])
	if s.failed(h.do("config", "set", "maxmemory", 1)) {
		return
	}
	s.pause(50*ms, n.TTL)
	h.doUntilOK("config", "set", "maxmemory", 0)
}

// exhaustConnections makes a server refuse new connections for a while. It keeps its own connection
// open, to restore the connection limit afterwards.
func exhaustConnections(n *nemesis, s *injection) {
	_, err := withClient(n.host(s.Nodes[0]), func(ctx context.Context, c *goredis.Client) (any, error) {
		if err := c.ConfigSet(ctx, "maxclients", "1").Err(); err != nil {
			return nil, err
		}
		s.failed(c.Do(ctx, "client", "kill", "type", "normal", "skipme", "yes").Err())
		s.pause(50*ms, n.TTL)
		return nil, c.ConfigSet(ctx, "maxclients", "10000").Err()
	})
	s.failed(err)
}

const busyScript = `local function now() local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 end
local stop = now() + tonumber(ARGV[1]) while now() < stop do end`

func runBusyScript(n *nemesis, s *injection) {
	s.failed(n.host(s.Nodes[0]).do("eval", busyScript, 0, 50+s.rng.IntN(1000)))
}

func deleteLocks(n *nemesis, s *injection) {
	for _, node := range s.Nodes {
		args := []any{"del"}
		for i := range n.Keys {
			args = append(args, fmt.Sprint("k", i))
		}
		s.failed(n.host(node).do(args...))
	}
}
