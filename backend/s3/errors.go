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

// newRetryer returns the rules by which the SDK repeats a request. The client's own retryer may
// pause for longer than a term, and shares a quota with the program's transfers.
//
// It is safe to repeat a conditional PUT. If the first PUT was applied, the second is refused, and
// package cas finds its own change when it reads again.
func newRetryer() aws.Retryer {
	return retry.NewStandard(func(o *retry.StandardOptions) {
		o.MaxAttempts = 5
		o.RateLimiter = ratelimit.None
		o.Backoff = retry.BackoffDelayerFunc(func(attempt int, _ error) (time.Duration, error) {
			return rand.N(25 * time.Millisecond << attempt), nil
		})
		o.Retryables = []retry.IsErrorRetryable{
			retry.NoRetryCanceledError{},
			retry.RetryableError{}, // the SDK has corrected the time in its signature
			retry.IsErrorRetryableFunc(func(err error) aws.Ternary { return aws.BoolTernary(isTemporary(err)) }),
		}
	})
}

// errorReply is what a server has answered to a request that failed. It is zero if none has
// answered.
type errorReply struct {
	status  int
	code    string
	message string
	header  http.Header
	fromS3  bool // false if the reply came from the source of the credentials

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
	_, r.fromS3 = errors.AsType[awss3.ResponseError](err)
	return r
}

// isMissingObject reports whether the object does not exist. It is false for other replies with
// status 404, such as a missing bucket.
func (r errorReply) isMissingObject() bool { return r.code == "NoSuchKey" }

// isWrongRegion reports whether the request was meant for another region. It checks the message
// too, since a malformed access key has the same code.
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
		// Another write was in progress. That is not cas.ErrConflict: the other write may fail too,
		// and the self-test considers a server broken if it reports a conflict without a new
		// version.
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
	case r.code == "ExpiredToken", r.code == "TokenRefreshRequired",
		// MinIO answers InvalidAccessKeyId if a session has expired.
		r.code == "InvalidAccessKeyId" && r.hadSessionToken && s.credentialsHaveWorked.Load():
		// Invalidate the cached credentials. The cache goes by this machine's clock, which may be
		// behind the server's.
		if cache, ok := s.client.Options().Credentials.(interface{ Invalidate() }); ok {
			cache.Invalidate()
		}
		return backend.Unavailable(err)
	// Match the text, since the SDK has no type for this error.
	case s.credentialsHaveWorked.Load() && strings.Contains(err.Error(), "get identity: "):
		// The source of the credentials has worked before, so it is not misconfigured.
		return backend.Unavailable(err)
	case !r.fromS3:
		return err
	case r.isFull():
		return fmt.Errorf("%w: %w", backend.ErrFull, err)
	case r.status == http.StatusNotImplemented && operationOf(err) == "PutObject":
		return fmt.Errorf("%w: it does not implement conditional writes: %w", cas.ErrUnsafe, err)
	case r.code == "AccessDenied" && operationOf(err) == "PutObject" && s.encryption == "":
		return fmt.Errorf("%w; locks need s3:PutObject on their objects, and Options.Encryption if the bucket's policy demands that header", err)
	case r.code == "AccessDenied":
		// Without s3:ListBucket, Amazon S3 also denies access to an object that does not exist yet.
		return fmt.Errorf("%w; locks need s3:GetObject and s3:PutObject on their objects, and s3:ListBucket on the bucket", err)
	case r.code == "NoSuchBucket":
		return fmt.Errorf("%w; create the bucket, or check its name and the endpoint", err)
	// NotFound is the SDK's code for a 404 that contains no S3 error.
	case r.code == "NotFound" && operationOf(err) == "GetObject":
		return fmt.Errorf("%w; check that the endpoint is an S3 server", err)
	case r.code == "RequestTimeTooSkewed":
		return fmt.Errorf("%w; set this machine's clock, or let the SDK correct for it", err)
	case r.isWrongRegion():
		return fmt.Errorf("%w; give the client the bucket's region", err)
	}
	return err
}

func operationOf(err error) string {
	if e, ok := errors.AsType[*smithy.OperationError](err); ok {
		return e.OperationName
	}
	return ""
}
