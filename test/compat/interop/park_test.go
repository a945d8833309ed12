package interop

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	driver "github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const week = 7 * 24 * time.Hour

// acquireAndPark acquires a key with the current backend, and parks it, so that it stays locked for
// d without renewals.
func acquireAndPark(t *testing.T, servers []*redistest.Server, key string, d time.Duration) (backend.Backend, backend.Lease) {
	t.Helper()
	b, err := driver.Open(t.Context(), longTimeoutOptions(), serverURLs(servers)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close(context.Background()) })
	held, err := b.Acquire(t.Context(), backend.Lease{Key: key, Owner: "parker", TTL: 5 * time.Second, Start: time.Now()})
	if err == nil {
		err = backend.Resolve(b).Park(t.Context(), held, d, backend.Holder{Label: "nightly"})
	}
	if err != nil {
		t.Fatal(err)
	}
	return b, held
}

// A client of an earlier distmutex version must see a parked lock (one kept without renewals) as
// held. It can't shorten the lock, but can release, import and revoke it.
func TestReleasedClientOperatesOnAParkedLock(t *testing.T) {
	effort.Full(t, "released clients beside today's")
	program := compile(t, commandOutput(t, ".", "../../../scripts/released.sh", "2d45637"), "verb")
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		servers := startServers(t, f, 1)
		for _, verb := range []string{"refused", "renew", "release", "transfer", "revoke"} {
			b, held := acquireAndPark(t, servers, verb, week)
			released := func(verb string) string {
				return commandOutput(t, ".", program, verb, held.Key, held.Owner, fmt.Sprint(int64(held.Token)), serverURLs(servers)[0])
			}
			released(verb)
			// Repeat the Revoke with the current client. The old client's Revoke alone would leave
			// the key locked for the whole parking time.
			if verb == "revoke" {
				if _, err := backend.Resolve(b).Revoke(t.Context(), held.Key, held.Token); err != nil {
					t.Error(err)
				}
			}
			seen, err := backend.Resolve(b).Inspect(t.Context(), held.Key)
			if err != nil {
				t.Fatal(err)
			}
			var right bool
			switch verb {
			case "refused", "renew":
				var theirs backend.Inspection
				right = json.Unmarshal([]byte(released("inspect")), &theirs) == nil && seen.Parked
				for _, seen := range []backend.Inspection{seen, theirs} {
					right = right && seen.Held && seen.Left > week-time.Hour && seen.Token == held.Token && seen.Holder != nil && seen.Holder.Label == "nightly"
				}
			case "release":
				right = !seen.Held
			case "transfer":
				right = seen.Held && !seen.Parked && seen.Left <= 20*time.Second && seen.Token > held.Token
			case "revoke":
				right = !seen.Held || seen.Revoked && seen.Left <= held.TTL+time.Second
			}
			if !right {
				t.Errorf("after a released client's %s of token %d: %+v", verb, held.Token, seen)
			}
		}
	})
}

// Clients of old and current versions wait for a parked lock (one kept without renewals). None may
// get it when the holder's term ends. Each must get it once the parking time is over or the lock is
// revoked.
func TestOldAndCurrentClientsWaitForAParkedLock(t *testing.T) {
	effort.Full(t, "released clients beside today's")
	programs := buildClients(t)
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		for _, nodes := range []int{1, 3} {
			for how, d := range map[string]time.Duration{"ends": 8 * time.Second, "revoked": week} {
				t.Run(fmt.Sprintf("%d/%s", nodes, how), func(t *testing.T) {
					t.Parallel()
					servers, answers := startServers(t, f, nodes), make(chan workerAnswer)
					earliest := time.Now().Add(d - backend.Drift(d))
					b, held := acquireAndPark(t, servers, lockKey, d)
					for side, program := range programs {
						startClient(t, answers, side, program, "brief", servers)[0].sendCommand("lock")
					}
					if how == "revoked" {
						time.Sleep(time.Second) // let the clients begin to wait
						if _, err := backend.Resolve(b).Revoke(t.Context(), lockKey, held.Token); err != nil {
							t.Fatal(err)
						}
						earliest = held.Until()
					}
					last := int64(held.Token)
					for range programs {
						a, at := wantAnswer(t, answers, "held")
						if at.Before(earliest) || a.token <= last {
							t.Errorf("%s client: token %d after %d, %v too early", a.from.side, a.token, last, earliest.Sub(at))
						}
						last = a.token
						a.from.sendCommand("unlock")
					}
				})
			}
		}
	})
}
