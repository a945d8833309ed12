package failover_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// On new servers, the first error and the logged warning suggest two remedies: to wait, or to call
// DeclareNew beforehand. Both must work.
func TestAdviceOnNewServersWorks(t *testing.T) {
	const advice = "wait for that; next time you set up new servers, call DeclareNew before their first use"
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		for query, servers := range map[string]int{"?quarantine=true&max_ttl=10s": 1, "?max_ttl=10s": 3} {
			t.Run(query, func(t *testing.T) {
				t.Parallel()
				declared := openLoggingClient(t, startServers(t, f, servers), query)
				must(t, declared.backend.DeclareNew(t.Context()))
				must(t, declared.lock.TryLock(t.Context()))

				used := openLoggingClient(t, startServers(t, f, servers), query)
				wantError(t, used.lock.TryLock(t.Context()), advice)
				eventually(t, "the warning has the advice", func() bool { return strings.Contains(used.logged(t), advice) })
				if err := used.backend.DeclareNew(t.Context()); !errors.Is(err, redis.ErrNotNew) {
					t.Errorf("DeclareNew after the first use: got %v, want ErrNotNew", err)
				}
				must(t, used.lock.Lock(t.Context()))
			})
		}
	})
}

// A restarted server that was in use needs its quarantine, so no error or warning may suggest
// DeclareNew, which would skip it.
func TestUsedServerErrorDoesNotSuggestDeclareNew(t *testing.T) {
	for name, c := range map[string]struct {
		declared  bool
		locks     bool
		saved     bool // the servers come back with their data
		newClient bool
	}{
		"the client has held a lock":       {declared: true, locks: true},
		"the client has declared them":     {declared: true},
		"the client has only been refused": {locks: true},
		"a new client finds their data":    {declared: true, locks: true, saved: true, newClient: true},
	} {
		t.Run(name, func(t *testing.T) {
			onServers(t, func(t *testing.T, f redistest.Flavour) {
				for query, n := range map[string]int{"?quarantine=true&max_ttl=10m": 1, "?max_ttl=10m": 3} {
					servers := startServers(t, f, n)
					p := openLoggingClient(t, servers, query)
					if c.declared {
						must(t, p.backend.DeclareNew(t.Context()))
					}
					if c.locks && p.lock.TryLock(t.Context()) == nil {
						must(t, p.lock.Unlock(t.Context()))
					}
					for _, s := range servers {
						if c.saved {
							mustDo(t, s, "save")
						}
						s.Restart()
					}
					if c.newClient {
						p = openLoggingClient(t, servers, query)
					}
					var refusal *redis.QuarantineError
					eventually(t, "the quarantine refuses a lock", func() bool { return errors.As(p.lock.TryLock(t.Context()), &refusal) })
					if !strings.HasSuffix(refusal.Error(), "(wait for that)") {
						t.Errorf("%s: got %v, want only the advice to wait", query, refusal)
					}
					if !c.declared {
						// Don't check the log: it still contains the advice that was right for the
						// first quarantine.
						continue
					}
					eventually(t, "the warning has the advice", func() bool { return strings.Contains(p.logged(t), "wait for that") })
					if strings.Contains(p.logged(t), "DeclareNew") {
						t.Errorf("%s: the log has: %s", query, p.logged(t))
					}
				}
			})
		})
	}
}

// loggingClient is a client with one lock, whose log the test can read.
type loggingClient struct {
	backend interface{ DeclareNew(context.Context) error }
	lock    mutex.Mutex
	logFile string
}

func openLoggingClient(t *testing.T, servers []*redistest.Server, query string) loggingClient {
	t.Helper()
	var urls []string
	for _, s := range servers {
		urls = append(urls, urlOf(s)+query+"&read_timeout=30s&dial_timeout=30s")
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	t.Cleanup(func() { log.Close() })
	o := &redis.Options{Logger: slog.New(slog.NewTextHandler(log, nil))}
	o.Quorum.NodeTimeout = redistest.Patience
	b, err := redis.Open(t.Context(), o, urls...)
	must(t, err)
	t.Cleanup(func() { backend.Close(context.Background(), b) })
	s, err := mutex.NewSession(b, nil)
	must(t, err)
	t.Cleanup(func() { s.Close(context.Background()) })
	return loggingClient{backend: b.(interface{ DeclareNew(context.Context) error }), lock: s.Mutex("k"), logFile: log.Name()}
}

func (n loggingClient) logged(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(n.logFile)
	must(t, err)
	return string(text)
}
