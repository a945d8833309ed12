// Package explain rewords errors for an operator. The library's messages name Go types and options,
// but an operator has only flags and URLs.
package explain

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/sqldb"
)

// Error returns the message of err, with what an operator can do about it.
func Error(err error) string {
	message, joined := err.Error(), false
	var advice []string
	walkErrors(err, func(e error) {
		if own := reword(e); own != "" {
			message = strings.Replace(message, e.Error(), own, 1)
		}
		if a := adviceFor(e); a != "" && !slices.Contains(advice, a) {
			advice = append(advice, a)
		}
		joined = joined || len(directCauses(e)) > 1
	})
	if joined { // errors.Join has a line for each error, and pgx indents them
		message = strings.NewReplacer("\n\t", " ", "\n", "; ").Replace(message)
		message = strings.ReplaceAll(message, " \t", " ")
	}
	// Match the next two errors by text, since the etcd and Kubernetes clients don't preserve their
	// types.
	if strings.Contains(message, x509.UnknownAuthorityError{}.Error()) {
		advice = append(advice, "name the authority with --cacert, but for Kubernetes in the kubeconfig, and for --move-to in the new store's config file")
	}
	// Drop the quoted output, which may contain a token.
	if before, _, quotesOutput := strings.Cut(message, "getting credentials: decoding stdout: "); quotesOutput {
		message = before + "getting credentials: the kubeconfig's plugin did not print an ExecCredential"
	}
	message = replaceGoNames(message)
	if len(advice) > 0 {
		message += " (" + strings.Join(advice, "; ") + ")"
	}
	return message
}

// Attr rewords an attribute of the library's log for an operator. It is for
// slog.HandlerOptions.ReplaceAttr.
func Attr(_ []string, a slog.Attr) slog.Attr {
	if err, ok := a.Value.Any().(error); ok {
		return slog.String(a.Key, Error(err))
	}
	if a.Key == "advice" {
		return slog.String(a.Key, replaceGoNames(a.Value.String()))
	}
	return a
}

// walkErrors visits err, and then each of its causes.
func walkErrors(err error, visit func(error)) {
	if err == nil {
		return
	}
	visit(err)
	for _, cause := range directCauses(err) {
		walkErrors(cause, visit)
	}
}

// directCauses returns the errors that err wraps directly. Some may be nil.
func directCauses(err error) []error {
	switch e := err.(type) {
	case *backend.QuorumError: // QuorumError.Unwrap omits the errors of some nodes
		return e.Nodes
	case interface{ Unwrap() []error }:
		return e.Unwrap()
	}
	return []error{errors.Unwrap(err)}
}

// operatorFieldNames has the operator's words for the fields of a *backend.InvalidError.
var operatorFieldNames = map[string]string{
	"Key": "name of a lock", "TTL": "--ttl", "MinHold": "--min-hold", "MaxHold": "--max-hold",
	"Semaphore": "--slots", "park": "time to keep the lock", "nodes": "list of servers",
	"Replicas": "parameter replicas",
}

// reword returns a replacement for err's message if that message is meant for a programmer, or else
// "". It does not reword err's causes.
func reword(err error) string {
	if e, ok := err.(*backend.InvalidError); ok {
		if e.Field == "Credential" {
			return "invalid credential: it is not what dmutex acquire printed"
		}
		return (&backend.InvalidError{Field: cmp.Or(operatorFieldNames[e.Field], e.Field), Reason: e.Reason}).Error()
	}
	// The library wraps these sentinel errors with advice for programmers. Drop that advice, and
	// keep the sentinel and the server's answer.
	for _, sentinel := range []error{redis.ErrClientCertificate, sqldb.ErrNoTable} {
		if all := directCauses(err); len(all) > 1 && all[0] == sentinel {
			return fmt.Sprintf("%v: %v", sentinel, all[1])
		}
	}
	return ""
}

// adviceFor returns what an operator can do about err itself, as opposed to its causes, or "".
func adviceFor(err error) string {
	const region = "name the bucket's region with ?region= or AWS_REGION"
	switch e := err.(type) {
	case *quorum.LeftoverError:
		return fmt.Sprintf("to do that, run dmutex revoke --token %d NAME; it frees the nodes that answer, even if it then fails for the others", e.Token)
	case *smithy.OperationError:
		if answer, ok := errors.AsType[smithy.APIError](e); ok && answer.ErrorCode() == "AccessDenied" && e.Operation() == "PutObject" {
			return "in the URL, ?sse= sets the encryption header"
		}
	case smithy.APIError:
		// Check the message too, since a bad access key causes the same error code as a wrong
		// region.
		if e.ErrorCode() == "AuthorizationHeaderMalformed" && strings.Contains(e.ErrorMessage(), "region") {
			return region
		}
	case *smithyhttp.ResponseError:
		if e.Response != nil && e.Response.Response != nil && e.Response.StatusCode == http.StatusMovedPermanently {
			return region
		}
	}
	switch err {
	case redis.ErrClientCertificate:
		return "name one with --cert and --key, but for --move-to in the new store's config file"
	case sqldb.ErrNoTable:
		return "dmutex doctor prints the statement that creates it"
	case sqldb.ErrSearchPath:
		return "in the URL, write ?table=schema.name"
	case rpctypes.ErrUserEmpty:
		return "name a user in the URL or in ETCDCTL_USER"
	}
	return ""
}
