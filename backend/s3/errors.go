package s3

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// newRetryer returns the rules by which the SDK repeats a request. The backend avoids the client's
// own retryer, which may pause for longer than a term, and shares a retry quota with the program's
// transfers.
//
// It is safe to repeat a conditional PUT. If the first PUT was applied, the second is refused, and
// package cas finds its own change when it reads again.
func newRetryer() aws.RetryerV2 {
	return retry.NewStandard(func(o *retry.StandardOptions) {
		o.MaxAttempts = 5
		o.RateLimiter = ratelimit.None
		o.Backoff = retry.BackoffDelayerFunc(func(attempt int, _ error) (time.Duration, error) {
			return rand.N(25 * time.Millisecond << attempt), nil
		})
		o.Retryables = []retry.IsErrorRetryable{
			retry.NoRetryCanceledError{},
			// Retry if the SDK has corrected the time that it uses to sign requests.
			retry.RetryableError{},
			retry.IsErrorRetryableFunc(func(err error) aws.Ternary { return aws.BoolTernary(isTemporary(err)) }),
		}
	})
}

// renewingRetryer repeats one request once with new credentials, if the server calls the old ones
// expired. The SDK looks the credentials up for each attempt.
type renewingRetryer struct {
	aws.RetryerV2
	store   *store
	renewed bool
}

func (r *renewingRetryer) IsErrorRetryable(err error) bool {
	if r.renewed || !replyOf(err).isExpiredToken() {
		return r.RetryerV2.IsErrorRetryable(err)
	}
	r.renewed = true
	r.store.invalidateCredentials()
	return true
}

// invalidateCredentials makes the client ask its provider again. The client's cache judges the
// expiry by this machine's clock, which may be behind the server's, so it might keep old ones.
func (s *store) invalidateCredentials() {
	if cache, ok := s.client.Options().Credentials.(interface{ Invalidate() }); ok {
		cache.Invalidate()
	}
}

// errorReply is the server's reply to a failed request. Its status is zero if there was no reply.
type errorReply struct {
	operation string // such as PutObject
	status    int
	code      string
	message   string
	header    http.Header
	fromS3    bool // false if the reply came from the source of the credentials

	hadSessionToken bool // the request had temporary credentials
}

func replyOf(err error) (r errorReply) {
	if e, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && e.Response != nil && e.Response.Response != nil {
		r.status = e.Response.StatusCode
		r.header = e.Response.Header
		r.hadSessionToken = e.Response.Request != nil && e.Response.Request.Header.Get("X-Amz-Security-Token") != ""
	}
	if e, ok := errors.AsType[smithy.APIError](err); ok {
		r.code = e.ErrorCode()
		r.message = e.ErrorMessage()
	}
	if e, ok := errors.AsType[*smithy.OperationError](err); ok {
		r.operation = e.OperationName
	}
	_, r.fromS3 = errors.AsType[awss3.ResponseError](err)
	return r
}

// isMissingObject reports whether the object does not exist. It is false for other replies with
// status 404, such as a missing bucket.
func (r errorReply) isMissingObject() bool { return r.code == "NoSuchKey" }

func (r errorReply) isExpiredToken() bool {
	return r.code == "ExpiredToken" || r.code == "TokenRefreshRequired"
}

// isWrongRegion reports whether the request named the wrong region for the bucket. It checks the
// message as well as the code, since a malformed access key also causes
// AuthorizationHeaderMalformed.
func (r errorReply) isWrongRegion() bool {
	signedForAnother := r.code == "AuthorizationHeaderMalformed" && strings.Contains(r.message, "region")
	return signedForAnother || r.status == http.StatusMovedPermanently
}

// isFull recognizes the replies with which MinIO and Ceph report a lack of space. Amazon S3 has no
// such error.
func (r errorReply) isFull() bool {
	return r.status == http.StatusInsufficientStorage || r.code == "XMinioAdminBucketQuotaExceeded" || r.code == "QuotaExceeded"
}

// isTemporary reports whether err is likely to go away by itself.
func isTemporary(err error) bool {
	if _, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		return !isRefusedHandshake(err)
	}
	if errors.Is(err, backend.ErrUnavailable) { // marked by errorMarkingBody
		return true
	}
	r := replyOf(err)
	switch r.code {
	case "ConditionalRequestConflict", "OperationAborted":
		// Another write was in progress. Treat that as temporary, not as cas.ErrConflict. The other
		// write may fail too and leave the version unchanged, and the self-test rejects a server
		// that reports a conflict without a new version.
		return true
	case "RequestTimeout", "IncompleteBody": // a request did not arrive in full
		return true
	}
	if _, throttled := retry.DefaultThrottleErrorCodes[r.code]; throttled || r.code == "KMS.ThrottlingException" {
		return true
	}
	switch r.status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported, http.StatusInsufficientStorage:
		return false
	}
	return r.status >= 500
}

func isRefusedHandshake(err error) bool {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	op, ok := errors.AsType[*net.OpError](err)
	alert := ok && op.Op == "remote error"
	return untrusted || notTLS || alert || errors.Is(err, http.ErrSchemeMismatch)
}

// classifyError marks an error of the SDK as ErrUnavailable, ErrFull or ErrUnsafe where that
// applies, or adds advice on how to fix its cause.
func (s *store) classifyError(err error) error {
	switch r := replyOf(err); {
	case isTemporary(err):
		return backend.Unavailable(err)
	case r.isExpiredToken(),
		// MinIO answers InvalidAccessKeyId if a session has expired.
		r.code == "InvalidAccessKeyId" && r.hadSessionToken && s.credentialsHaveWorked.Load():
		s.invalidateCredentials()
		// If the credentials have never worked, renewingRetryer has tried new ones, unless it had
		// no attempt left.
		_, outOfAttempts := errors.AsType[*retry.MaxAttemptsError](err)
		if s.credentialsHaveWorked.Load() || outOfAttempts {
			return backend.Unavailable(err)
		}
		return fmt.Errorf("%w; the credentials have expired: log in again, or replace AWS_SESSION_TOKEN and its keys", err)
	// Match the text, since the SDK has no type for this error.
	case s.credentialsHaveWorked.Load() && strings.Contains(err.Error(), "get identity: "):
		// Treat a failure to get credentials as temporary. Their source has worked before, so it is
		// not misconfigured.
		return backend.Unavailable(err)
	case !r.fromS3:
		return err
	case r.isFull():
		return fmt.Errorf("%w: %w", backend.ErrFull, err)
	case r.status == http.StatusNotImplemented && r.operation == "PutObject":
		return fmt.Errorf("%w: it does not implement conditional writes: %w", cas.ErrUnsafe, err)
	case r.code == "AccessDenied" && r.operation == "PutObject" && s.opts.Encryption == "":
		return fmt.Errorf("%w; locks need s3:PutObject on their objects, and Options.Encryption if the bucket's policy demands that header", err)
	case r.code == "AccessDenied":
		// Recommend s3:ListBucket too. Without that right, Amazon S3 answers AccessDenied for an
		// object that does not exist yet.
		return fmt.Errorf("%w; locks need s3:GetObject and s3:PutObject on their objects, and s3:ListBucket on the bucket", err)
	case r.code == "NoSuchBucket":
		return fmt.Errorf("%w; create the bucket, or check its name and the endpoint", err)
	// NotFound is the SDK's code for a 404 that contains no S3 error.
	case r.code == "NotFound" && r.operation == "GetObject":
		return fmt.Errorf("%w; check that the endpoint is an S3 server", err)
	case r.code == "RequestTimeTooSkewed":
		return fmt.Errorf("%w; set this machine's clock, or let the SDK correct for it", err)
	case r.isWrongRegion():
		return fmt.Errorf("%w; give the client the bucket's region", err)
	}
	return err
}
