package failover_test

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

func newSession(t *testing.T, b backend.Backend, o mutex.Options) *mutex.Session {
	t.Helper()
	o.Report = func(string, error) {} // these tests lose holds on purpose
	s, err := mutex.NewSession(b, &o)
	must(t, err)
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

// tryEachLockKind takes a lock of each kind, and returns the errors by the name of the call.
func tryEachLockKind(ctx context.Context, s *mutex.Session) map[string]error {
	errs := map[string]error{}
	errs["Lock"] = s.Mutex("mutex").Lock(ctx)
	errs["RLock"] = s.RWMutex("shared").RLock(ctx)
	_, errs["Group.Hold"] = s.All("a", "b").Hold(ctx)
	_, errs["Group.TryHold"] = s.All("c", "d").TryHold(ctx)
	_, errs["Semaphore.Acquire"] = s.Semaphore("awaited", 3).Acquire(ctx, 2)
	_, errs["Semaphore.TryAcquire"] = s.Semaphore("tried", 3).TryAcquire(ctx, 2)
	errs["redsync.On"] = redsync.On(s).NewMutex("redsync").TryLockContext(ctx)
	_, errs["redislock.On"] = redislock.On(s).Obtain(ctx, "redislock", time.Minute, nil)
	return errs
}

func TestSessionCannotAcquireLocksLostInRestart(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 1)[0]
		first := newSession(t, openAndDeclareNew(t, urlOf(s)+longQuarantine), mutex.Options{TTL: time.Minute})
		for verb, err := range tryEachLockKind(t.Context(), first) {
			if err != nil {
				t.Fatalf("%s before the restart: %v", verb, err)
			}
		}
		s.Restart()

		second := newSession(t, mustOpen(t, urlOf(s)+longQuarantine), mutex.Options{TTL: time.Minute, Patience: -1})
		for verb, err := range tryEachLockKind(t.Context(), second) {
			wantQuarantine(t, verb, err)
		}
	})
}

func TestCredentialOutlastsAQuarantine(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := startServers(t, f, 1)[0], t.Context()
		options := mutex.Options{TTL: time.Minute, Patience: -1}
		exporter := newSession(t, openAndDeclareNew(t, urlOf(s)+longQuarantine), options)
		export := func(key string) mutex.Credential {
			h, err := exporter.Mutex(key).Hold(ctx)
			must(t, err)
			credential, _, err := h.Export(ctx, time.Hour)
			must(t, err)
			must(t, h.Unlock(ctx))
			return credential
		}
		survivor := export("survivor")
		mustDo(t, s, "save")
		forgotten := export("forgotten")
		s.Restart()

		importer := newSession(t, mustOpen(t, urlOf(s)+longQuarantine), options)
		_, err := importer.Import(ctx, survivor)
		wantQuarantine(t, "Import", err)

		endQuarantine(t, s)
		h, err := importer.Import(ctx, survivor)
		must(t, err)
		must(t, h.Unlock(ctx))
		if _, err := importer.Import(ctx, forgotten); !errors.Is(err, mutex.ErrLost) {
			t.Errorf("Import of a forgotten lock: got %v, want ErrLost", err)
		}
	})
}

// endQuarantine ends a server's quarantine by dating its record back. It affects only clients without
// the Replicas option.
func endQuarantine(t *testing.T, s *redistest.Server) {
	record := s.Look().Get(t.Context(), recordKey).Val()
	mustDo(t, s, "set", recordKey, regexp.MustCompile(` (primary|lost)=\d+`).ReplaceAllString(strings.Join(slices.Replace(strings.Fields(record), 3, 5, "0", "0"), " "), ""))
}
