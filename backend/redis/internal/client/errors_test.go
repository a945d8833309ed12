package client_test

import (
	"errors"
	"fmt"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

func TestErrorsOfGoRedisAreTemporaryUnlessWaitingCannotHelp(t *testing.T) {
	for err, want := range map[error]bool{
		errors.New("redis: cluster topology contains a node that is not online"):      true,
		errors.New("redis: all sentinels specified in configuration are unreachable"): true,
		errors.New("redis: an error of a future version"):                             true,
		fmt.Errorf("a hook: %w", errors.New("redis: connection is not usable")):       true,

		goredis.ErrClosed: false,
		errors.New(`redis: can't parse map reply: "HTTP/1.1 400 Bad Request"`): false,
		errors.New("failed to resolve credentials: no such file"):              false,
		errors.New("the circuit breaker for redis: open"):                      false,
	} {
		if got := client.IsTemporary(err); got != want {
			t.Errorf("%v: got %v, want %v", err, got, want)
		}
	}
}
