package etcd

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/repair"
)

// The tests in this package need no etcd server. Tests against a real server are in
// test/stores/etcd.

// clientOfUntrustedServer returns a client of a TLS server whose certificate it does not accept.
func clientOfUntrustedServer(t *testing.T) *clientv3.Client {
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{server.URL}, TLS: &tls.Config{RootCAs: x509.NewCertPool()}, DialOptions: []grpc.DialOption{grpc.WithNoProxy()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestBadInputIsRefused(t *testing.T) {
	client := clientOfUntrustedServer(t)
	b, err := New(client, nil)
	if err != nil {
		t.Fatal(err)
	}
	second := func(_ *Backend, err error) error { return err }
	held := backend.Lease{Key: "key", Owner: "owner", TTL: time.Second}
	for _, c := range []struct {
		field string
		err   error
	}{
		{"Client", second(New(clientv3.NewCtxClient(t.Context()), nil))},
		{"Prefix", second(New(client, &Options{Prefix: strings.Repeat("x", 257)}))},
		{"Timeout", second(New(client, &Options{Timeout: -1}))},
		{"Holder", b.Describe(t.Context(), held, backend.Holder{Label: strings.Repeat("x", maxHolderBytes)})},
		{"Holder", b.Park(t.Context(), held, time.Hour, backend.Holder{Since: time.Unix(1<<40, 0)})},
	} {
		if invalid, ok := errors.AsType[*backend.InvalidError](c.err); !ok || invalid.Field != c.field {
			t.Errorf("got %v, want an InvalidError of %s", c.err, c.field)
		}
	}
}

func TestPermanentErrorsAreNotMarkedErrUnavailable(t *testing.T) {
	client := clientOfUntrustedServer(t)
	b, err := New(client, &Options{Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"x509: ", "client is closed"} {
		if err := b.Check(t.Context()); err == nil || errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an unmarked error with %q", err, want)
		}
		client.Close()
	}
}

func TestParkAsksTheSessionToReleaseWhenItEnds(t *testing.T) {
	b, err := New(clientOfUntrustedServer(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	var asked repair.Request
	_ = b.Park(asked.Context(t.Context()), backend.Lease{Key: "key", Owner: "owner", TTL: time.Second}, time.Hour, backend.Holder{})
	wantEqual(t, "whether a release was asked for", asked.Release(), true)
}

func TestErrorsAreClassifiedAndKeepTheirCause(t *testing.T) {
	for mark, errs := range map[error][]error{
		backend.ErrFull: {rpctypes.ErrGRPCNoSpace},
		backend.ErrUnavailable: {
			rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCNotLeader, rpctypes.ErrGRPCLeaderChanged, rpctypes.ErrGRPCStopped,
			rpctypes.ErrGRPCTimeout, rpctypes.ErrGRPCTimeoutDueToLeaderFail, rpctypes.ErrGRPCTimeoutDueToConnectionLost,
			rpctypes.ErrGRPCTimeoutWaitAppliedIndex, rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCRequestTooManyRequests,
			rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCCanceled,
			// A login returns ErrNoLeader in this form.
			rpctypes.ErrGRPCNotSupportedForLearner, rpctypes.ErrNoLeader,
			status.Error(codes.Unknown, "raft proposal dropped"), status.Error(codes.Unavailable, "connection refused"), io.EOF,
			status.Error(codes.Internal, "stream terminated by RST_STREAM with error code: INTERNAL_ERROR"),
			status.Error(codes.Internal, "server closed the stream without sending trailers"), status.Error(codes.Internal, "unexpected EOF"),
		},
		nil: {
			rpctypes.ErrGRPCAuthFailed, rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCCorrupt,
			rpctypes.ErrGRPCRequestTooLarge, rpctypes.ErrGRPCTooManyOps, status.Error(codes.Unimplemented, "unknown service"),
			status.Error(codes.Unavailable, "error reading server preface: remote error: tls: certificate required"),
			status.Error(codes.Internal, "grpc: failed to unmarshal the received message"),
		},
	} {
		for _, err := range errs {
			got := classifyError(err)
			for _, m := range []error{backend.ErrFull, backend.ErrUnavailable} {
				if errors.Is(got, m) != (m == mark) || !errors.Is(got, rpctypes.Error(err)) {
					t.Errorf("got %v, want the mark %v and the cause %v", got, mark, err)
				}
			}
		}
	}
}

func TestAbandonedAttemptsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(Backend)
		for i := range 10_000 {
			l := backend.Lease{Key: "key", Owner: string(rune(i)), TTL: time.Second}
			a := b.beginCall(l)
			a.lease.id = 1
			a.endCall(l)
			time.Sleep(time.Second)
		}
		if n := len(b.attempts.byOwner); n < 60 || n > 200 {
			t.Errorf("got %d attempts, want those of the last minutes", n)
		}
	})
}

func TestSlotsAreReusedAndNeverShared(t *testing.T) {
	var mine, theirs slotPool
	a, b := mine.take(), mine.take()
	if other := theirs.take(); a == b || a == other {
		t.Errorf("got the slots %s and %s, and %s in another backend, want different ones", a, b, other)
	}
	mine.giveBack(a)
	if again, next := mine.take(), mine.take(); again != a || next == a || next == b {
		t.Errorf("got the slots %s and %s, want %s and a new one", again, next, a)
	}
}

func TestEndpointWithAMisplacedPasswordIsRefused(t *testing.T) {
	for _, before := range []string{"app:secret@", "http://app:secret/x@", "etcd://app:secret@"} {
		client := clientOfUntrustedServer(t)
		client.SetEndpoints(before + client.Endpoints()[0])
		_, err := New(client, nil)
		if _, ok := errors.AsType[*backend.InvalidError](err); !ok || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an InvalidError without the password", before, err)
		}
	}
}

func TestNewAppliesDefaultOptions(t *testing.T) {
	b, err := New(clientOfUntrustedServer(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	wantEqual(t, "Name", b.Name(), "etcd")
	wantEqual(t, "Prefix", string(b.layout), "distmutex/")
	wantEqual(t, "Timeout", b.cluster.timeout, 5*time.Second)
}
