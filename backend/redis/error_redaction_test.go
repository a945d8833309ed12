package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Servers repeat the arguments of a command that they do not know. The owner is among
// those of each script.
func TestErrorOfAServerWithoutEvalshaHasNoOwner(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for _, unordered := range []bool{false, true} {
			b := silent(t, defaultClient(t, s.Addr), redis.Options{Unordered: unordered})
			l := lease("k", time.Second)
			for op, call := range verbs(b, l) {
				_ = call(t.Context()) // the first call sends the script's text
				err := call(t.Context())
				if op == "acquire" { // the others may need no script
					wantCause(t, op, err, "unknown command 'evalsha'")
				}
				if err != nil && strings.Contains(err.Error(), l.Owner[:4]) {
					t.Errorf("%s: the error has the owner: %v", op, err)
				}
			}
		}
	}, "--rename-command", "EVALSHA", "hidden")
}
