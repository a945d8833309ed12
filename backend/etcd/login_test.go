package etcd

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/backend"
)

func TestRejectedStaticAuthTokenIsAPermanentError(t *testing.T) {
	invalid, old, down := rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCNoLeader
	for name, c := range map[string]struct {
		token   string
		answers []error // the server cycles through these answers
		want    error
	}{
		"it is wrong":                     {"secret.1", []error{invalid}, rpctypes.ErrInvalidAuthToken},
		"it is wrong, and a member down":  {"secret.1", []error{invalid, down}, rpctypes.ErrInvalidAuthToken},
		"one member has forgotten it":     {"secret.1", []error{invalid, nil}, nil},
		"the cluster is down":             {"secret.1", []error{down}, backend.ErrUnavailable},
		"rights change during a request":  {"secret.1", []error{old}, backend.ErrUnavailable},
		"rights have changed since a JWT": {"a.secret.jwt", []error{old}, rpctypes.ErrAuthOldRevision},
	} {
		runInBubble(t, name, func(t *testing.T) {
			m := &fakeEtcdServer{answer: answersInOrder(slices.Repeat(c.answers, 10)...)}
			cluster := m.connect(t, "a", "b")
			cluster.client.Token = c.token
			_, _, err := cluster.txn(t.Context(), &pb.TxnRequest{})
			wantErrorIs(t, "txn", err, c.want)
			outage := c.want == backend.ErrUnavailable
			wantEqual(t, "an outage", errors.Is(err, backend.ErrUnavailable), outage)
			wantEqual(t, "names the setting", strings.Contains(fmt.Sprint(err), "Config.Token"), c.want != nil && !outage)
			wantEqual(t, "shows the token", strings.Contains(fmt.Sprint(err), "secret"), false)
		})
	}
}

func TestSetupErrorsSuggestAFix(t *testing.T) {
	down := func(text string) error { return status.Error(codes.Unavailable, "connection error: desc = "+text) }
	for advice, answer := range map[string]error{
		"Username and Password": rpctypes.ErrGRPCUserEmpty,
		"turn TLS on":           down("error reading server preface: EOF"),
		"turn TLS off":          down("transport: authentication handshake failed: EOF"),
		"port for clients":      down("error reading server preface: http2: frame too large, note that the frame header looked like an HTTP/1.1 header"),
	} {
		runInBubble(t, advice, func(t *testing.T) {
			m := &fakeEtcdServer{answer: answersInOrder(answer, answer)}
			cluster := m.connect(t, "a")
			_, _, err := cluster.txn(t.Context(), &pb.TxnRequest{})
			wantEqual(t, fmt.Sprintf("%v has the advice", err), strings.Contains(fmt.Sprint(err), advice), true)

			cluster.roundTrip.Store(1)
			_, _, err = cluster.txn(t.Context(), &pb.TxnRequest{})
			wantEqual(t, fmt.Sprintf("%v, after an answer, has advice on the connection", err), strings.Contains(fmt.Sprint(err), " TLS"), false)
		})
	}
}
