package redis

// This file has the conditions of Options.Replicas. A confirmation does not save a lock, since another
// replica may be promoted. It shows that a majority still follows this primary.

import (
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// validateReplicas refuses a number that can't protect a primary with so many replicas online.
func validateReplicas(confirming, online int, inCluster bool) error {
	var reason string
	switch needed := (online + 1) / 2; {
	case confirming == 0:
		return nil
	case confirming < 0:
		reason = "is negative"
	case inCluster:
		reason = "does not work on a cluster, where WAIT may go to another node than the lock: use the quarantine alone"
	case confirming < needed:
		reason = fmt.Sprintf("is %d, which with the primary is no majority of %d servers: set it to %d", confirming, online+1, needed)
	default:
		return nil
	}
	return &backend.InvalidError{Field: "Replicas", Reason: reason}
}

// checkReplicas returns nil if the quarantine of a primary may begin. Until it has its replicas, the
// former primary may have them and grant locks.
func (s *server) checkReplicas(online int, inCluster bool) error {
	if err := validateReplicas(s.replicas, online, inCluster); err != nil {
		return err
	}
	if online < s.replicas {
		return client.TooFewReplicas{Got: online, Want: s.replicas}
	}
	return nil
}
