package redis

// This file implements Options.Quarantine. A tenure is one server's unbroken time as a primary. It
// is identified by the server's replication ID and the server's count of elections. Each restart
// and promotion changes the ID, but the ID alone is not enough. Suppose that a frozen primary is
// replaced, and later elected again. It keeps its ID, although it has missed another server's
// tenure. Its count of elections does change, because it counts the REPLICAOF NO ONE that re-elects
// it.
//
// A script that can begin a hold runs only if the client knows that the current tenure has lasted
// longer than the quarantine. The script itself compares the tenure, so no retry or redirection can
// come between the check and the grant.

import (
	"context"
	"fmt"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// tenure describes a primary's current tenure, as lua/lib/tenure.lua reports it.
type tenure struct {
	id        string
	elections int
	minAge    time.Duration // a lower bound on the age, from the server's uptime
	replicas  replicaCount
	inCluster bool
}

// String returns the form in which lua/lib/tenure.lua compares tenures.
func (t tenure) String() string { return fmt.Sprintf("%s %d", t.id, t.elections) }

func isTenureMismatch(err error) bool { return err != nil && goredis.HasErrorPrefix(err, "TENURE ") }

func parseTenure(refusal error) (t tenure, err error) {
	var uptime uint32
	if _, err := fmt.Sscanf(refusal.Error(), "TENURE %s %d %d %t", &t.id, &t.elections, &uptime, &t.inCluster); err != nil {
		return t, fmt.Errorf("%w: a malformed description of the primary", errUnexpectedReply)
	}
	// Subtract a second, since the server subtracts whole-second timestamps, and so may overstate
	// its uptime by up to a second.
	t.minAge = (time.Duration(uptime) - 1) * time.Second
	t.replicas = countReplicas(refusal.Error())
	return t, nil
}

// tenureName returns the name under which a tenure is stored in tenuresKey. The name includes
// Options.Replicas, because the start of the quarantine depends on it: the quarantine begins only
// when the primary has that many replicas.
func (s *server) tenureName(id string) string { return fmt.Sprintf("%s/%d", id, s.replicas) }

// runInTenure runs a script that begins with lua/lib/tenure.lua. During a quarantine it returns a
// *quorum.UncountedError.
func (s *server) runInTenure(ctx context.Context, script script, keys []string, owner *secretArg, args []any) (reply, error) {
	trusted := s.trustedTenure(keys[0])
	for range 4 { // retry a few times if the primary changes
		r, err := s.runScript(ctx, script, keys, owner, append(slices.Clip(args), trusted)...)
		if err == nil {
			s.quarantineLog.noteInUse(trusted)
		}
		if !isTenureMismatch(err) {
			return r, err
		}
		owner.noteAnswered()
		t, err := parseTenure(err)
		if err != nil {
			return reply{}, err
		}
		if err := s.checkTenureAge(ctx, t, keys[0]); err != nil {
			return reply{}, err
		}
		trusted = t.String()
		if node := s.Route(keys[0]); node != nil {
			node.Tenure.Store(new(trusted))
		}
	}
	return reply{}, guard.ErrUnsettled
}

// trustedTenure returns the cached tenure of key's primary, or "" if there is none. A tenure is
// cached only after its quarantine has ended. A stale value only costs extra requests.
func (s *server) trustedTenure(key string) string {
	if node := s.Route(key); node != nil {
		if trusted := node.Tenure.Load(); trusted != nil {
			return *trusted
		}
	}
	return ""
}

// checkTenureAge returns nil if key's primary, whose current tenure is t, has finished its
// quarantine. It reads the tenure record even if the server's uptime already proves that. So if the
// user lacks permission for the record, the first lock reveals it, not the first failover.
func (s *server) checkTenureAge(ctx context.Context, t tenure, key string) error {
	if err := s.confirmReplicas(ctx, t); err != nil {
		return err
	}
	if s.replicas > 0 {
		// Ignore the uptime, which does not say how long the primary has had its replicas.
		t.minAge = 0
	}
	age, err := s.tenureAge(ctx, t, key)
	if err != nil {
		return explainTenuresKeyError(err)
	}
	left := guard.Quarantine(s.maxTTL) - age
	if left <= 0 {
		return nil
	}
	why := &quorum.UncountedError{Reason: quorum.Recovering, Left: left}
	s.lookForEarlierTenure(ctx, t, key)
	s.quarantineLog.noteQuarantined(t.String(), why)
	return why
}

func explainTenuresKeyError(err error) error {
	switch {
	case goredis.HasErrorPrefix(err, "NOPERM"):
		return fmt.Errorf("a quarantine needs scripts and the key pattern ~distmutex:1:tenures*: %w", err)
	case goredis.HasErrorPrefix(err, "MOVED"):
		return fmt.Errorf("a quarantine needs a key on another node of the cluster: %w", err)
	}
	return err
}

// probeQuarantine returns an error if a quarantine can't work with this server or with the user's
// rights, or if the primary has too many replicas. It writes nothing, and ignores a server that is
// unavailable.
func (s *server) probeQuarantine(ctx context.Context) error {
	err := s.probeTenure(ctx)
	if isTenureMismatch(err) {
		t, err := parseTenure(err)
		if err != nil || s.replicas == 0 {
			return err
		}
		if err := validateReplicas(s.replicas, t.inCluster); err != nil {
			return err
		}
		if err := s.checkMajority(t.replicas.addresses); err != nil {
			return backend.Unavailable(err)
		}
		return s.ProbeWait(ctx)
	}
	if s.isPermanentRefusal(err) {
		return explainTenuresKeyError(err)
	}
	return nil
}

// probeTenure runs tenureProbeScript on a primary and returns the error reply, which normally
// describes the primary's tenure. On a cluster any shard will do, so it asks two, in case one does
// not answer.
func (s *server) probeTenure(ctx context.Context) (err error) {
	if s.Topology != client.Cluster {
		_, err = s.runScript(ctx, tenureProbeScript, []string{tenuresKey}, &secretArg{})
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	records := s.ShardKeys(ctx, tenuresKey, 2)
	answers := make(chan error, len(records))
	for _, record := range records {
		go func() {
			_, err := s.runDetached(ctx, tenureProbeScript, record)
			answers <- err
		}()
	}
	for range records {
		if err = <-answers; isTenureMismatch(err) || s.isPermanentRefusal(err) {
			break
		}
	}
	return err
}

// validateQuarantine refuses the settings with which Quarantine would not keep its promise.
func (o *Options) validateQuarantine(topology client.Topology) error {
	var reason string
	switch {
	case !o.Quarantine:
		return nil
	case o.Plain:
		reason = "needs scripts, which Plain turns off"
	case o.Unsharded:
		reason = "does not cover the shared scripts of Unsharded: leave that off"
	case o.Unguarded:
		reason = "contradicts Unguarded"
	case topology == client.Ring:
		reason = "can't notice that a Ring moves a key to another server"
	case topology == client.Opaque:
		reason = "can't tell where a wrapped client sends a key: pass the *Client or *ClusterClient of go-redis"
	default:
		return validateReplicas(o.Replicas, topology == client.Cluster)
	}
	return &backend.InvalidError{Field: "Quarantine", Reason: reason}
}
