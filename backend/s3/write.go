package s3

import (
	"bytes"
	"context"
	"crypto/fips140"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/http/httptrace"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// The forms in which a server can want an ETag in If-Match.
const (
	etagFormUnknown  int32 = iota // no write with If-Match has succeeded yet
	etagFormQuoted                // the ETag as the server has sent it
	etagFormUnquoted              // the ETag without its quotes, as some versions of Ceph demand
)

func (s *store) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	form := s.etagForm.Load()
	if form == etagFormUnquoted {
		version = strings.Trim(version, `"`)
	}
	next, err := s.put(ctx, key, version, data)
	switch {
	case version == "" || form != etagFormUnknown:
	case err == nil:
		s.etagForm.Store(etagFormQuoted)
	case errors.Is(err, cas.ErrConflict) && strings.HasPrefix(version, `"`):
		return s.swapWithUnquotedETag(ctx, key, version, data, err)
	}
	return next, err
}

// swapWithUnquotedETag repeats a refused write without the ETag's quotes, if the object still has
// that ETag. Otherwise it returns the refusal.
func (s *store) swapWithUnquotedETag(ctx context.Context, key, version string, data []byte, refusal error) (string, error) {
	if e, err := s.Get(ctx, key); err != nil {
		return "", err
	} else if e.Version != version {
		return "", refusal
	}
	// The server might ignore an unquoted If-Match, so first check that it refuses a wrong unquoted
	// ETag. The backend's self-test can't be relied on for that, since it may have finished
	// already.
	if _, err := s.put(ctx, key, strings.Repeat("0", 32), data); err == nil {
		return "", fmt.Errorf("%w: it refuses an ETag in quotes, and accepts a wrong one without", cas.ErrUnsafe)
	} else if !errors.Is(err, cas.ErrConflict) {
		return "", err
	}
	next, err := s.put(ctx, key, strings.Trim(version, `"`), data)
	if err == nil {
		s.etagForm.Store(etagFormUnquoted)
	}
	return next, err
}

func (s *store) put(ctx context.Context, key, etag string, data []byte) (string, error) {
	in := &awss3.PutObjectInput{
		Bucket: &s.bucket, Key: new(s.folder.objectName(key)), Metadata: metadataOf(key),
		Body: bytes.NewReader(data), ContentType: new("application/json"), CacheControl: new("no-store"),
		ServerSideEncryption: types.ServerSideEncryption(s.opts.Encryption),
	}
	if s.opts.KMSKeyID != "" {
		in.SSEKMSKeyId = &s.opts.KMSKeyID
	}
	if etag == "" {
		in.IfNoneMatch = new("*")
	} else {
		in.IfMatch = &etag
	}
	// Always send a checksum, which a bucket with Object Lock demands. Prefer Content-MD5, which
	// all servers accept except Amazon's directory buckets. For those, and in FIPS mode, use CRC32.
	if s.isDirectoryBucket() || fips140.Enabled() {
		sum := crc32.NewIEEE()
		sum.Write(data)
		in.ChecksumCRC32 = new(base64.StdEncoding.EncodeToString(sum.Sum(nil)))
	} else {
		sum := md5.Sum(data)
		in.ContentMD5 = new(base64.StdEncoding.EncodeToString(sum[:]))
	}
	// Count how often the request is sent, since both the SDK and net/http may repeat it.
	var sends atomic.Int32
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sends.Add(1) }})
	out, err := s.client.PutObject(ctx, in, s.configure)
	r := replyOf(err)
	refused := r.status == http.StatusPreconditionFailed || etag != "" && r.isMissingObject()
	switch {
	case refused && sends.Load() == 0: // the number is unknown, since the client does not use net/http
		return "", cas.ErrConflict
	case refused:
		return "", cas.Conflict(sends.Load() > 1)
	case err != nil:
		return "", s.classifyError(err)
	case aws.ToString(out.ETag) == "":
		return "", errNoETag
	}
	s.warnOfShortLifecycleRule(key, out)
	return *out.ETag, nil
}

var expiryDatePattern = regexp.MustCompile(`expiry-date="([^"]+)"`)

// warnOfShortLifecycleRule warns, once, if a lifecycle rule could delete the object of a key that
// is still parked. The reply to a PUT says when the object expires, so this needs no extra request
// or permission.
func (s *store) warnOfShortLifecycleRule(key string, out *awss3.PutObjectOutput) {
	m := expiryDatePattern.FindStringSubmatch(aws.ToString(out.Expiration))
	if m == nil || s.opts.Report == nil {
		return
	}
	expires, expiryErr := smithyhttp.ParseTime(m[1])
	now, dateErr := smithyhttp.ParseTime(headerOf(out.ResultMetadata).Get("Date"))
	if left := expires.Sub(now); expiryErr == nil && dateErr == nil && left < backend.MaxPark && !s.warnedOfExpiry.Swap(true) {
		s.opts.Report(&backend.Error{Op: "write", Key: key, Node: s.opts.Name, Err: fmt.Errorf(
			"a lifecycle rule deletes the lock's object in %d hours, which ends a longer MinHold or Export early; let the rule keep %q for 35 days",
			max(0, left/time.Hour), s.folder)})
	}
}
