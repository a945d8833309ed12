package errmask_test

import (
	"errors"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/errmask"
)

func TestPasswordHidesOnlyPasswords(t *testing.T) {
	badURL := &url.Error{Op: "parse", URL: "redis://app:secret", Err: errors.New(`invalid port ":secret" after host`)}
	_, _, badAddress := net.SplitHostPort("redis://app:secret@host:1")
	_, _, noScheme := net.SplitHostPort("app:secret@host:1")
	for _, err := range []error{badURL, badAddress, noScheme} {
		if got := errmask.Password(err); strings.Contains(got.Error(), "secret") {
			t.Errorf("got %v", got)
		}
	}
	if got := errmask.Password(badAddress); !errors.Is(got, badAddress) {
		t.Errorf("got %v, which has lost its cause", got)
	}
	for _, err := range []error{nil, io.EOF, errors.New("Access denied for user 'app'@'host'")} {
		if got := errmask.Password(err); got != err {
			t.Errorf("got %v, want %v", got, err)
		}
	}
}
