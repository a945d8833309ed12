package backend_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

func ExampleWrapError() {
	ctx := context.Background()
	for _, cause := range []error{io.ErrUnexpectedEOF, errors.New("wrong password"), backend.ErrHeld} {
		err := backend.WrapError(ctx, "acquire", "report", "db1", cause)
		fmt.Println(errors.Is(err, backend.ErrUnavailable), err)
	}
	// Output:
	// true acquire "report" on db1: unavailable: unexpected EOF
	// false acquire "report" on db1: wrong password
	// false acquire "report" on db1: held by another
}

func ExampleUnavailable() {
	reply := errors.New("the database system is starting up")
	fmt.Println(backend.WrapError(context.Background(), "renew", "report", "", backend.Unavailable(reply)))
	// Output: renew "report": unavailable: the database system is starting up
}

// A Release has found nothing to delete. If the key is free and the lease has not expired, an
// earlier Release must have freed it, so the answer is nil. If another owner has the key, it is
// ErrLost.
func ExampleReleaseAnswer() {
	held := backend.Lease{Key: "report", Owner: "a", Token: 7, Start: time.Now(), TTL: time.Hour}
	fmt.Println(backend.ReleaseAnswer(held, false))
	fmt.Println(backend.ReleaseAnswer(held, true))
	// Output:
	// <nil>
	// lease lost
}

// closableBackend is a backend with a Close method.
type closableBackend struct{ backend.Backend }

func (closableBackend) Close(context.Context) error {
	fmt.Println("closed")
	return nil
}

func ExampleClose() {
	b := backend.Wrap(closableBackend{memory.New(nil)}, backend.Prefix("billing/"))
	fmt.Println(backend.Close(context.Background(), b))
	// Output:
	// closed
	// <nil>
}

// pastDeadlineContext is a context whose deadline has passed, and whose timer has not fired yet.
type pastDeadlineContext struct{ context.Context }

func (pastDeadlineContext) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func TestWrapErrorMatchesTheRightSentinelError(t *testing.T) {
	live := t.Context()
	cancelled, cancel := context.WithCancel(live)
	cancel()
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	timeout := &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}
	marks := []error{backend.ErrUnavailable, backend.ErrHeld, backend.ErrLost, context.Canceled, context.DeadlineExceeded}
	for name, c := range map[string]struct {
		ctx         context.Context
		cause, mark error
	}{
		"a refused connection":       {live, refused, backend.ErrUnavailable},
		"a closed connection":        {live, io.EOF, backend.ErrUnavailable},
		"an unknown host":            {live, &net.DNSError{IsNotFound: true}, backend.ErrUnavailable},
		"a socket's time-out":        {live, timeout, backend.ErrUnavailable},
		"the library's time-out":     {live, fmt.Errorf("pool: %w", context.DeadlineExceeded), backend.ErrUnavailable},
		"a marked reply":             {live, backend.Unavailable(errors.New("starting")), backend.ErrUnavailable},
		"a TLS alert":                {live, &net.OpError{Op: "remote error", Err: errors.New("bad certificate")}, nil},
		"a forbidden file":           {live, &fs.PathError{Op: "open", Err: syscall.EACCES}, nil},
		"a cancelled call":           {cancelled, context.Canceled, context.Canceled},
		"a call closed by a cancel":  {cancelled, refused, context.Canceled},
		"a time-out beside a cancel": {cancelled, fmt.Errorf("pool: %w", context.DeadlineExceeded), context.Canceled},
		"the caller's deadline":      {pastDeadlineContext{live}, timeout, context.DeadlineExceeded},
		"an answer beside a cancel":  {cancelled, backend.ErrLost, backend.ErrLost},
	} {
		err := backend.WrapError(c.ctx, "renew", "k", "n1", c.cause)
		for _, mark := range marks {
			if got, want := errors.Is(err, mark), mark == c.mark; got != want {
				t.Errorf("%s: errors.Is(%q, %q) = %v, want %v", name, err, mark, got, want)
			}
		}
		e, ok := errors.AsType[*backend.Error](err)
		if !ok || e.Op != "renew" || e.Key != "k" || e.Node != "n1" || e.Unsent || !errors.Is(err, c.cause) {
			t.Errorf("%s: got %#v, want an *Error with the verb, key, node and cause", name, err)
		}
	}
	for _, err := range []error{nil, backend.ValidateKey("")} {
		if got := backend.WrapError(cancelled, "renew", "k", "", err); got != err {
			t.Errorf("got %v, want %v unchanged", got, err)
		}
	}
}

func TestReleaseAnswerIsErrLostOnlyForATakenOrExpiredGrant(t *testing.T) {
	for _, c := range []struct {
		token backend.Token
		age   time.Duration
		taken bool
		want  error
	}{
		{token: 7, age: 0, taken: false, want: nil},
		{token: 7, age: 0, taken: true, want: backend.ErrLost},
		{token: 7, age: time.Hour, taken: false, want: backend.ErrLost},
		{token: 0, age: time.Hour, taken: false, want: nil},
		{token: 0, age: 0, taken: true, want: nil},
	} {
		held := backend.Lease{Token: c.token, Start: time.Now().Add(-c.age), TTL: time.Hour}
		if got := backend.ReleaseAnswer(held, c.taken); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestWrapErrorMarksABareConnectionErrnoUnavailable(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{
		syscall.ECONNREFUSED: true, syscall.ECONNRESET: true, syscall.ECONNABORTED: true, syscall.EPIPE: true, syscall.ETIMEDOUT: true,
		syscall.EACCES: false,

		10013: false, // WSAEACCES
		10053: true,  // WSAECONNABORTED
		10054: true,  // WSAECONNRESET
		10060: true,  // WSAETIMEDOUT
		10061: true,  // WSAECONNREFUSED
	} {
		err := backend.WrapError(t.Context(), "renew", "k", "", os.NewSyscallError("write", errno))
		if got := errors.Is(err, backend.ErrUnavailable); got != want {
			t.Errorf("%v is ErrUnavailable: %v, want %v", err, got, want)
		}
	}
}
