package failover_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const oneReplicaQuery = "?replicas=1&max_ttl=10m"

func TestPrimaryCutOffFromReplicasIsUnavailable(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := startServers(t, f, 3), t.Context()
		attachReplicas(t, s[0], s[1], s[2])
		b := openAndDeclareNew(t, urlOf(s[0])+oneReplicaQuery)
		s[2].Freeze() // one replica may be down
		held := mustAcquire(t, b, newLease(b, "k"))
		reader := newLease(b, "shared")
		reader.Reader = true
		reader = mustAcquire(t, b, reader)
		s[1].Freeze()

		again := held
		// Repeat the holder's request on a new connection. With a shorter TTL, the request writes
		// nothing on the primary. It must fail anyway, since no replica answers.
		again.TTL = time.Second
		_, repeated := mustOpen(t, urlOf(s[0])+oneReplicaQuery).Wait(ctx, again)
		errs := map[string]error{
			"a repeated Wait":   repeated,
			"Renew":             b.Renew(ctx, held),
			"Renew of a reader": b.Renew(ctx, reader),
			"Park":              b.Park(ctx, held, time.Hour, backend.Holder{}),
		}
		for _, errs := range []map[string]error{errs, tryEachAcquisition(t, b, held)} {
			for verb, err := range errs {
				if !errors.Is(err, backend.ErrUnavailable) {
					t.Errorf("%s: got %v, want ErrUnavailable", verb, err)
				}
			}
		}
		s[1].Thaw()
		mustAcquire(t, b, newLease(b, "afterwards"))
	})
}

func TestQuarantineStartsOnlyOnceAMajorityIsConnected(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 3)
		attachReplicas(t, s[0], s[1], s[2])
		promote(t, s[1])
		b := mustOpen(t, urlOf(s[1])+shortQuarantine+"&replicas=1")
		wantError(t, tryAcquire(t, b, "k"), "only 0 of 1 replicas")
		weaker := mustOpen(t, urlOf(s[1])+shortQuarantine)
		// The client weaker has no Replicas option, so its quarantine can end while no replica is
		// connected. Wait for that. The server must still be quarantined for b afterwards.
		mustAcquire(t, weaker, newLease(weaker, "other"))
		attachReplicas(t, s[1], s[2])
		wantQuarantine(t, "Acquire", tryAcquire(t, b, "k"))
		mustAcquire(t, b, newLease(b, "k"))
	})
}

func TestReplicasAreRefusedWhereTheyCannotWork(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 4)
		attachReplicas(t, s[0], s[1:]...)
		mustDo(t, s[0], "acl", "setuser", "default", "-wait")
		for reason, url := range map[string]string{
			"no majority of 4":      urlOf(s[0]) + oneReplicaQuery,
			"allow +wait":           urlOf(s[0]) + "?replicas=2",
			"not a valid number":    urlOf(s[0]) + "?replicas=-1",
			"not work on a cluster": "redis+cluster://" + s[0].Addr + oneReplicaQuery,
		} {
			_, err := redis.Open(t.Context(), nil, url+"&read_timeout=30s")
			wantError(t, err, reason)
		}
		mustDo(t, s[0], "acl", "setuser", "default", "+wait")
		must(t, tryAcquire(t, openAndDeclareNew(t, urlOf(s[0])+"?replicas=2&max_ttl=10m"), "k"))
	})
}

// announcePortOf makes a replica report another replica's port to its primary, as if both were
// behind one gateway.
func announcePortOf(t *testing.T, replica, as *redistest.Server) {
	_, port, _ := strings.Cut(as.Addr, ":")
	mustDo(t, replica, "config", "set", "replica-announce-port", port)
}

func TestTooManyReplicasMakeBackendUnavailable(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 4)
		attachReplicas(t, s[0], s[1], s[2])
		b := openAndDeclareNew(t, urlOf(s[0])+oneReplicaQuery)
		attachReplicas(t, s[0], s[1:]...)
		_, atOpen := redis.Open(t.Context(), nil, urlOf(s[0])+oneReplicaQuery+"&read_timeout=30s")
		errs := tryEachAcquisition(t, b, backend.Lease{Key: "k", Owner: "parked", Token: 1, TTL: time.Minute, Start: time.Now()})
		errs["Open"] = atOpen
		for verb, err := range errs {
			if _, invalid := errors.AsType[*backend.InvalidError](err); invalid || !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("%s: got %v, want an outage", verb, err)
			}
			wantError(t, err, "set replicas=2")
		}
		// Freeze one replica. The primary still lists it as connected.
		s[3].Freeze()
		mustAcquire(t, b, newLease(b, "k"))
		if info := s[0].Look().Info(t.Context(), "replication").Val(); strings.Count(info, "state=online") != 3 {
			t.Errorf("the lock came only when the dead connection had gone: %s", info)
		}
	})
}

func TestOpenCountsReplicasWithSameAddressOnce(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 4)
		announcePortOf(t, s[3], s[2])
		attachReplicas(t, s[0], s[1:]...)
		b := mustOpen(t, urlOf(s[0])+oneReplicaQuery)
		// Two replicas have the same address, and Open counted them as one. Acquire must count them
		// as two, since both connections are alive.
		wantError(t, tryAcquire(t, b, "k"), "no majority of 4")
	})
}

func TestDeadConnectionBeginsNoQuarantine(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 3)
		announcePortOf(t, s[2], s[1])
		attachReplicas(t, s[0], s[1], s[2])
		b := mustOpen(t, urlOf(s[0])+shortQuarantine+"&replicas=2")
		s[2].Freeze()
		wantError(t, tryAcquire(t, b, "k"), "of 2 replicas")
		if record := s[0].Look().Get(t.Context(), recordKey).Val(); record != "" {
			t.Errorf("a quarantine has begun with one replica: %s", record)
		}
		s[2].Thaw()
		mustAcquire(t, b, newLease(b, "k"))
	})
}
