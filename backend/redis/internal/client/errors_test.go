package client_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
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

func TestSocketErrorsOfUnixAndWindowsAreRecognized(t *testing.T) {
	for errno, wantHangUp := range map[syscall.Errno]bool{
		syscall.ECONNRESET: true, syscall.EPIPE: true, syscall.ECONNREFUSED: false, syscall.ETIMEDOUT: false,

		10053: true,  // WSAECONNABORTED
		10054: true,  // WSAECONNRESET
		10060: false, // WSAETIMEDOUT
		10061: false, // WSAECONNREFUSED
	} {
		bare := os.NewSyscallError("read", errno)
		for _, err := range []error{bare, &net.OpError{Op: "read", Err: bare}} {
			if got := client.IsHangUp(err); got != wantHangUp {
				t.Errorf("IsHangUp(%v): got %v, want %v", err, got, wantHangUp)
			}
			if !client.IsTemporary(err) {
				t.Errorf("IsTemporary(%v): got false, want true", err)
			}
		}
	}
}
