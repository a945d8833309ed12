//go:build unix

package command

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

var onS3 = []string{"S3"}

var s3Tests = []storeTest{
	{credentialsChange, onS3, "a token expires early", testS3AuthTokenExpires},
	{endlessConflicts, onS3, "412", testS3EndlessConflicts},
	{nativeToolSettings, onS3, "an encryption header", testS3Encryption},
	{nativeToolSettings, onS3, "a checksum", testS3Checksum},
	{nativeToolSettings, onS3, "ETags without quotes", testS3BareETags},
}

func deployS3(t *testing.T) *deployment {
	server := s3test.MinIO(t)
	return &deployment{url: "s3://" + s3test.Bucket, env: server.Env(), s3: server, maxConnections: -1, open: func(t *testing.T, c clientConfig) backend.Backend {
		// Ten idle connections are the SDK's default.
		transport := &http.Transport{DialContext: c.dialer.DialContext, MaxIdleConnsPerHost: 10}
		t.Cleanup(transport.CloseIdleConnections)
		return openS3(t, &s3.Options{Timeout: c.timeout}, server.Client(t, func(o *awss3.Options) {
			// Count requests in flight, which the backend limits, instead of open connections,
			// which it can't limit. The connection pool belongs to the program, and net/http may
			// dial a new connection for a request but then send the request on a different one.
			var inUse atomic.Int64
			var tooMany sync.Once
			o.HTTPClient = &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
				defer inUse.Add(-1)
				if inUse.Add(1) > 256 {
					tooMany.Do(func() { t.Error("more than 256 requests are in flight") })
				}
				return transport.RoundTrip(r)
			})}
			if c.wrongPassword {
				o.Credentials = s3test.Credentials(s3test.AccessKey, testSecret, "")
			}
		}))
	}}
}

func openS3(t *testing.T, o *s3.Options, client *awss3.Client) backend.Backend {
	t.Helper()
	b, err := s3.New(client, s3test.Bucket, o)
	must(t, err)
	closeAtEnd(t, b)
	return b
}

// strictS3 returns a client of a server that is stricter than MinIO: it refuses a request if refuse
// returns a status and a code.
func (s *deployment) strictS3(t *testing.T, refuse func(*http.Request) (int, string), change ...func(*awss3.Options)) *awss3.Client {
	return s.s3.Client(t, append(change, func(o *awss3.Options) {
		next := o.HTTPClient
		o.HTTPClient = &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
			if status, code := refuse(r); status != 0 {
				return fakeResponse(r, status, "application/xml", "<Error><Code>"+code+"</Code></Error>")
			}
			return next.Do(r)
		})}
	})...)
}

func lockAndUnlock(t *testing.T, b backend.Backend, key string) error {
	return openSession(t, b, mutex.Options{}).Mutex(key).Do(t.Context(), func(context.Context) error { return nil })
}

// The server rejects a token that the client considers valid for another hour, and the first
// attempts to refresh it fail. A standby must keep waiting, and become the leader afterwards.
func testS3AuthTokenExpires(t *testing.T, s *deployment) {
	var expired atomic.Bool
	var fetches atomic.Int64
	role := aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
		if expired.Load() && fetches.Add(1) < 4 {
			return aws.Credentials{}, errors.New("no token now")
		}
		expired.Store(false)
		return aws.Credentials{AccessKeyID: s3test.AccessKey, SecretAccessKey: s3test.SecretKey, CanExpire: true, Expires: time.Now().Add(time.Hour)}, nil
	}))
	standby := openS3(t, &s3.Options{Timeout: waitLimit}, s.strictS3(t, func(*http.Request) (int, string) {
		if expired.Load() {
			return http.StatusBadRequest, "ExpiredToken"
		}
		return 0, ""
	}, func(o *awss3.Options) { o.Credentials = role }))
	wantStandbyLeadsAfter(t, s.connect(t, clientConfig{}), standby, "token-expires", func(ended func() bool) {
		expired.Store(true)
		waitFor(t, "new token", func() bool { return !expired.Load() || ended() })
	})
}

func testS3EndlessConflicts(t *testing.T, s *deployment) {
	var writes atomic.Int64
	wantGivesUpOnConflicts(t, openS3(t, &s3.Options{Timeout: waitLimit}, s.strictS3(t, func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/conflicts.") {
			writes.Add(1)
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	})), "conflicts", &writes)
}

func testS3Encryption(t *testing.T, s *deployment) {
	const header = "X-Amz-Server-Side-Encryption"
	conn := s.strictS3(t, func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut && (r.Header.Get(header) != "aws:kms" || r.Header.Get(header+"-Aws-Kms-Key-Id") != s3test.KMSKey) {
			return http.StatusForbidden, "AccessDenied"
		}
		return 0, ""
	})
	o := &s3.Options{Timeout: waitLimit, Prefix: "encrypted"}
	if err := lockAndUnlock(t, openS3(t, o, conn), "a"); err == nil || !strings.Contains(err.Error(), "Options.Encryption") {
		t.Errorf("got %v, want an error that names the option", err)
	}
	o.Encryption, o.KMSKeyID = "aws:kms", s3test.KMSKey
	wantAcquiredByPolling(t, openS3(t, o, conn), openS3(t, o, conn), "a")
}

func testS3Checksum(t *testing.T, s *deployment) {
	must(t, lockAndUnlock(t, openS3(t, &s3.Options{Timeout: waitLimit}, s.strictS3(t, func(r *http.Request) (int, string) {
		// Check only that the header is present. MinIO verifies its value.
		if r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" {
			return http.StatusBadRequest, "InvalidRequest"
		}
		return 0, ""
	})), "checksum"))
}

func testS3BareETags(t *testing.T, s *deployment) {
	conn := s.strictS3(t, func(r *http.Request) (int, string) {
		if strings.HasPrefix(r.Header.Get("If-Match"), `"`) {
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	})
	wantAcquiredByPolling(t, openS3(t, &s3.Options{Timeout: waitLimit}, conn), openS3(t, &s3.Options{Timeout: waitLimit}, conn), "bare-etags")
}
