package kubernetes

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/distmutex/distmutex/backend"
)

// The meanings of replies are those of "Kubernetes API conventions", sections "HTTP status codes"
// and "Response status kind".

// statusOf returns the reply that err reports. Its Code is zero if there was none.
func statusOf(err error) metav1.Status {
	if e, ok := errors.AsType[*apierrors.StatusError](err); ok {
		return e.ErrStatus
	}
	return metav1.Status{}
}

// isAboutLease reports whether the reply comes from the API server itself, and is about the Lease.
// The status code can't tell, since proxies and errors about a namespace or a quota use the same
// codes. So it checks Details.Kind, which is "Lease" if a delete's precondition failed, and
// "leases" in other replies.
func isAboutLease(err error) bool {
	details := statusOf(err).Details
	if details == nil || apierrors.IsUnexpectedServerError(err) {
		return false
	}
	return details.Kind == "leases" || details.Kind == "Lease"
}

func isMissing(err error) bool { return apierrors.IsNotFound(err) && isAboutLease(err) }

// isConflict reports whether a write was refused because the Lease is not in the expected state.
func isConflict(err error) bool {
	status := statusOf(err)
	// If the Lease has another UID than the patch expects, the server reports the patch as invalid.
	// Count that as a conflict too.
	if status.Reason == metav1.StatusReasonInvalid && status.Details != nil {
		return slices.ContainsFunc(status.Details.Causes, func(c metav1.StatusCause) bool { return c.Field == "metadata.uid" })
	}
	return status.Code == http.StatusConflict && isAboutLease(err)
}

// isRBACDenial reports whether a request was refused because no Role allows it, rather than by a
// quota or an admission policy.
func isRBACDenial(err error) bool {
	status := statusOf(err)
	return status.Code == http.StatusForbidden && strings.Contains(status.Message, ` resource "leases" in API group`)
}

// wantsTLS recognizes the reply of Go's TLS server to a request in plain text.
func wantsTLS(status metav1.Status) bool {
	return status.Details != nil && slices.ContainsFunc(status.Details.Causes, func(c metav1.StatusCause) bool {
		return strings.Contains(c.Message, "HTTP request to an HTTPS server")
	})
}

const notAPIServerFormat = "the reply does not come from a Kubernetes API server: check the server's address: %w"

// classifyError marks err as ErrFull or ErrUnavailable where that applies, or adds advice on how to
// fix its cause.
func classifyError(err error) error {
	if err == nil {
		return nil
	}
	status := statusOf(err)
	// These two errors have no Reason of their own, so only their messages identify them.
	overQuota := status.Code == http.StatusForbidden && strings.Contains(status.Message, "exceeded quota")
	outOfSpace := status.Code == http.StatusInternalServerError && strings.Contains(status.Message, "database space exceeded")
	if overQuota || outOfSpace {
		return fmt.Errorf("%w: %w", backend.ErrFull, err)
	}
	switch status.Code {
	case 0:
		if isBrokenConnection(err) {
			return backend.Unavailable(err)
		}
		// Match the text, since client-go has no error type for a reply that is a web page.
		if strings.HasPrefix(err.Error(), "serializer for text/") {
			return fmt.Errorf(notAPIServerFormat, err)
		}
	case http.StatusBadRequest:
		if wantsTLS(status) {
			return fmt.Errorf("the server speaks TLS: begin its address with https://: %w", err)
		}
	case http.StatusNotFound:
		if apierrors.IsUnexpectedServerError(err) {
			return fmt.Errorf(notAPIServerFormat, err)
		}
	case http.StatusUnauthorized:
		return fmt.Errorf("the API server does not accept the credentials: %w", err)
	case http.StatusForbidden:
		if isRBACDenial(err) {
			return fmt.Errorf("%w; bind the Role of doc/stores/kubernetes.md to this user", err)
		}
	case http.StatusRequestTimeout, http.StatusTooManyRequests,
		http.StatusConflict, // a conflict with another write to a quota
		http.StatusGone,     // a list or a watch has fallen behind
		http.StatusInternalServerError, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return backend.Unavailable(err)
	}
	return err
}

// denialGrace is how long reads have to be denied before the denial counts as permanent. It is less
// than the default of mutex.Options.Patience.
const denialGrace = 30 * time.Second

// denialTracker distinguishes temporary denials from permanent ones. A client that is denied from
// its first read on is most likely misconfigured, so all its denials count as permanent.
type denialTracker struct {
	mu                sync.Mutex
	everAccepted      bool // the server has accepted the credentials once
	graceEnds         time.Time
	lastReadNotDenied bool // if set, the next denial begins a grace period
}

// classifyError is like the function classifyError, but also marks err as ErrUnavailable if the
// server rejects credentials that worked before. Those have probably just expired. The reply alone
// can't show that, since it is the same for an expired token as for a wrong one.
func (d *denialTracker) classifyError(err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.everAccepted = d.everAccepted || err == nil || isMissing(err)
	badCredentials := err != nil && (apierrors.IsUnauthorized(err) || strings.Contains(err.Error(), "getting credentials: "))
	if d.everAccepted && badCredentials {
		return backend.Unavailable(classifyError(err))
	}
	return classifyError(err)
}

// mayBeTemporary records the result of a read of key, and reports whether it is a denial by an API
// server that may just have started. Such a server answers 403 until it has read the Roles.
func (d *denialTracker) mayBeTemporary(key string, err error) bool {
	denied := apierrors.IsUnauthorized(err) || apierrors.IsForbidden(err)
	if denied && strings.HasPrefix(key, "distmutex-") {
		// Never treat a denial of an internal record, such as a queue, as temporary. A Role that
		// allows only Leases with certain names forbids those records permanently.
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if denied && d.lastReadNotDenied {
		d.graceEnds = time.Now().Add(denialGrace)
	}
	d.lastReadNotDenied = !denied
	return denied && time.Now().Before(d.graceEnds)
}

// isBrokenConnection recognizes the connection failures that backend.WrapError misses. It matches
// their texts, since net/http exports no types for most errors of HTTP/2.
func isBrokenConnection(err error) bool {
	text := err.Error()
	return utilnet.IsProbableEOF(err) || utilnet.IsTimeout(err) ||
		strings.Contains(text, "http2: ") || strings.Contains(text, "stream error") || strings.Contains(text, "server closed idle connection")
}
