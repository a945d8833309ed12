package redis

// This file checks the conditions of Options.Replicas. A replica's confirmation does not ensure
// that a lock survives a failover, since another replica may be promoted. The confirmation only
// shows that a majority still follows this primary.

import (
	"context"
	"fmt"
	"regexp"
	"strconv"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// maxLagSeconds is how long a replica may be silent and still count as online. A replica reports
// once a second, but a primary lists a dead connection as online until repl-timeout, which is a
// minute by default.
const maxLagSeconds = 3

// onlineReplicaPattern matches a replica in the text of INFO. Its groups are the address and the
// lag.
var onlineReplicaPattern = regexp.MustCompile(`(ip=[^,\s]*,port=\d+),state=online(?:\S*,lag=(\d+))?`)

// replicaCount holds a lower and an upper bound on the number of replicas that follow a primary.
// The exact number is unknown: connections from the same address may be several replicas behind one
// gateway, or a single replica that has just reconnected.
type replicaCount struct {
	addresses   int // the number of distinct replica addresses; there may be more replicas
	connections int // the number of replica connections; there may be fewer replicas
}

// countReplicas counts the online replicas in a reply to INFO, or in a part of such a reply.
func countReplicas(info string) (n replicaCount) {
	addresses := map[string]bool{}
	for _, entry := range onlineReplicaPattern.FindAllStringSubmatch(info, -1) {
		if lag, _ := strconv.Atoi(entry[2]); lag <= maxLagSeconds {
			addresses[entry[1]] = true
			n.connections++
		}
	}
	n.addresses = len(addresses)
	return n
}

// validateReplicas refuses a value of Options.Replicas that can never work.
func validateReplicas(confirming int, inCluster bool) error {
	switch {
	case confirming < 0:
		return &backend.InvalidError{Field: "Replicas", Reason: "is negative"}
	case confirming > 0 && inCluster:
		const reason = "does not work on a cluster, where WAIT may go to another node than the lock: use the quarantine alone"
		return &backend.InvalidError{Field: "Replicas", Reason: reason}
	}
	return nil
}

// tooManyReplicasError says that the primary has so many replicas that it and the replicas that
// must confirm a write are not a majority. That happens for a while when a replica is being
// replaced, so the error imitates NOREPLICAS, a temporary error of the server.
type tooManyReplicasError struct{ confirming, online int }

func (e tooManyReplicasError) Error() string {
	return fmt.Sprintf("NOREPLICAS the primary has %d replicas, so replicas=%d is no majority of %d servers: set replicas=%d, unless one is about to leave",
		e.online, e.confirming, e.online+1, (e.online+1)/2)
}

// RedisError implements goredis.Error.
func (tooManyReplicasError) RedisError() {}

// checkMajority returns an error if Options.Replicas is too small for the number of replicas that
// are online.
func (s *server) checkMajority(online int) error {
	if s.replicas > 0 && online > 2*s.replicas {
		return tooManyReplicasError{confirming: s.replicas, online: online}
	}
	return nil
}

// checkReplicas returns an error if the number of replicas that are online does not fit
// Options.Replicas.
func (s *server) checkReplicas(online int, inCluster bool) error {
	if err := validateReplicas(s.replicas, inCluster); err != nil {
		return err
	}
	if online < s.replicas {
		return client.TooFewReplicas{Got: online, Want: s.replicas}
	}
	return s.checkMajority(online)
}

// confirmReplicas returns nil if enough replicas follow the primary of tenure t. The quarantine
// starts to count only then. Before that, the replicas may still follow the former primary, which
// could then still grant locks.
func (s *server) confirmReplicas(ctx context.Context, t tenure) error {
	if err := s.checkReplicas(t.replicas.connections, t.inCluster); err != nil {
		return err
	}
	if t.replicas.addresses >= s.replicas {
		return nil
	}
	// Some replica connections come from the same address, so some of them may be dead. Count the
	// live replicas by having them confirm a write.
	_, err := s.runScript(ctx, rewriteTenuresScript, []string{tenuresKey}, &secretArg{})
	return explainTenuresKeyError(err)
}
