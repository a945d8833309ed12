package explain

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/sqldb"
)

// The input messages are made up, since the rewording must depend on an error's type and not on its
// text.
func TestErrorsAreRewordedByTypeNotByText(t *testing.T) {
	cause := errors.New("refused")
	noCertificate := func(node string) error {
		return &backend.Error{Op: "acquire", Key: "a", Node: node, Err: fmt.Errorf("%w, so edit your program: %w", redis.ErrClientCertificate, cause)}
	}
	leftover := &quorum.LeftoverError{Token: 7}
	moved := &smithyhttp.ResponseError{Response: &smithyhttp.Response{Response: &http.Response{StatusCode: http.StatusMovedPermanently}}, Err: cause}
	malformed := &smithy.GenericAPIError{Code: "AuthorizationHeaderMalformed", Message: "the region is wrong"}
	badKey := &smithy.GenericAPIError{Code: malformed.Code, Message: "the access key is empty"}
	const region = " (name the bucket's region with ?region= or AWS_REGION)"
	for _, c := range []struct {
		err  error
		want string
	}{
		{errors.New("call DeclareNew\nor revoke the token"), "call DeclareNew\nor revoke the token"},
		{fmt.Errorf("not run: %w", &backend.InvalidError{Field: "TTL", Reason: "is long"}), "not run: invalid --ttl: it is long"},
		{&backend.InvalidError{Field: "Credential", Reason: "is no Hold"}, "invalid credential: it is not what dmutex acquire printed"},
		{&redis.QuarantineError{Err: cause}, "refused (for a server of tests, run dmutex declare-new --disposable in their set-up; otherwise wait for that; next time you set up new servers, run dmutex declare-new before their first use)"},
		{leftover, leftover.Error() + " (to do that, run dmutex revoke --token 7 NAME; it frees the nodes that answer, even if it then fails for the others)"},
		{
			&backend.QuorumError{Op: "acquire", Key: "a", Need: 2, Nodes: []error{noCertificate("x"), nil, noCertificate("z")}},
			fmt.Sprintf(`acquire "a": fewer than 2 of 3 nodes agreed: x, z: %v: refused (name one with --cert and --key, but for --move-to in the new store's config file)`, redis.ErrClientCertificate),
		},
		{fmt.Errorf("%w: see a function: %w", sqldb.ErrNoTable, cause), sqldb.ErrNoTable.Error() + ": refused (dmutex doctor prints the statement that creates it)"},
		{sqldb.ErrSearchPath, sqldb.ErrSearchPath.Error() + " (in the URL, write ?table=schema.name)"},
		{fmt.Errorf("login: %w", rpctypes.ErrUserEmpty), "login: etcdserver: user name is empty (name a user in the URL or in ETCDCTL_USER)"},
		{fmt.Errorf("grpc: %v", x509.UnknownAuthorityError{}), "grpc: x509: certificate signed by unknown authority (name the authority with --cacert, " +
			"but for Kubernetes in the kubeconfig, and for --move-to in the new store's config file)"},
		{moved, moved.Error() + region},
		{badKey, badKey.Error()},
		{malformed, malformed.Error() + region},
		{errors.Join(cause, errors.New("hosts:\n\ta\n\t\tb")), "refused; hosts: a b"},
	} {
		if got := Error(c.err); got != c.want {
			t.Errorf("got  %q\nwant %q", got, c.want)
		}
	}
}
