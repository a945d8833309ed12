package guard

import (
	"errors"
	"fmt"
	"strings"
)

// Reasons why a server is unfit to keep locks in a quorum.
var (
	ErrReplica  = errors.New("the server is a replica and takes no locks: connect to its primary")
	ErrEviction = errors.New("the server may evict locks")

	// ErrReadOnlyReplica is the ErrReplica of a server that refuses writes, and so can grant no lock.
	ErrReadOnlyReplica = fmt.Errorf("%w", ErrReplica)
)

// Info is a server's reply to INFO.
type Info string

// Field returns the value of the named INFO field, or "" if the field is missing.
func (i Info) Field(name string) string {
	for line := range strings.Lines(string(i)) {
		if v, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(v)
		}
	}
	return ""
}

// InCluster reports whether the server is a node of a cluster.
func (i Info) InCluster() bool { return i.Field("cluster_enabled") == "1" }

// Unfit returns an error if the server is a replica, or may evict keys.
func (i Info) Unfit() error {
	switch {
	case i.Field("role") != "slave" && i.Field("role") != "replica": // Dragonfly has both words
		return i.CheckEviction()
	case i.Field("slave_read_only") == "1":
		return ErrReadOnlyReplica
	}
	return ErrReplica
}

// CheckEviction returns an error that wraps ErrEviction if the server may evict keys.
func (i Info) CheckEviction() error {
	limit := i.Field("maxmemory")
	policy := i.Field("maxmemory_policy")
	if limit != "" && limit != "0" && policy != "noeviction" {
		return fmt.Errorf("%w: maxmemory is set, and maxmemory-policy is %s instead of noeviction", ErrEviction, policy)
	}
	return nil
}
