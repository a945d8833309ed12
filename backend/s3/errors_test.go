package s3_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/internal/sleep"
)

// wantOnlySentinel checks that err wraps want, and none of the other sentinel errors. If want is
// nil, err must wrap none of them.
func wantOnlySentinel(t *testing.T, err, want error) {
	t.Helper()
	if err == nil {
		t.Fatal("got no error")
	}
	for _, mark := range []error{backend.ErrUnavailable, backend.ErrFull, backend.ErrHeld, backend.ErrLost, cas.ErrUnsafe, context.DeadlineExceeded} {
		if errors.Is(err, mark) != (mark == want) {
			t.Fatalf("got %v, want an error with the mark %v alone", err, want)
		}
	}
}

func TestErrorRepliesAreClassified(t *testing.T) {
	for _, c := range []struct {
		method string
		status int
		code   string
		mark   error
		advice string
	}{
		{method: "PUT", status: 409, code: "ConditionalRequestConflict", mark: backend.ErrUnavailable, advice: ""},
		{method: "PUT", status: 409, code: "OperationAborted", mark: backend.ErrUnavailable, advice: ""},
		{method: "PUT", status: 503, code: "SlowDown", mark: backend.ErrUnavailable, advice: ""},
		{method: "PUT", status: 429, code: "TooManyRequests", mark: backend.ErrUnavailable, advice: ""},
		{method: "PUT", status: 400, code: "RequestTimeout", mark: backend.ErrUnavailable, advice: ""},
		{method: "PUT", status: 400, code: "KMS.ThrottlingException", mark: backend.ErrUnavailable, advice: ""},
		{method: "GET", status: 500, code: "InternalError", mark: backend.ErrUnavailable, advice: ""},
		{method: "GET", status: 502, code: "BadGateway", mark: backend.ErrUnavailable, advice: ""},
		{method: "PUT", status: 507, code: "XMinioStorageFull", mark: backend.ErrFull, advice: ""},
		{method: "PUT", status: 400, code: "XMinioAdminBucketQuotaExceeded", mark: backend.ErrFull, advice: ""},
		{method: "PUT", status: 403, code: "QuotaExceeded", mark: backend.ErrFull, advice: ""},
		{method: "PUT", status: 501, code: "NotImplemented", mark: cas.ErrUnsafe, advice: "does not implement conditional writes"},
		{method: "GET", status: 501, code: "NotImplemented", mark: nil, advice: ""},
		{method: "GET", status: 403, code: "AccessDenied", mark: nil, advice: "s3:ListBucket"},
		{method: "GET", status: 403, code: "InvalidAccessKeyId", mark: nil, advice: ""},
		{method: "GET", status: 403, code: "RequestTimeTooSkewed", mark: nil, advice: "clock"},
		{method: "GET", status: 301, code: "PermanentRedirect", mark: nil, advice: "region"},
		{method: "GET", status: 404, code: "NoSuchBucket", mark: nil, advice: "create the bucket"},
		{method: "GET", status: 404, code: "NotFound", mark: nil, advice: "is an S3 server"},
		{method: "PUT", status: 404, code: "NoSuchBucket", mark: nil, advice: ""},
		// NoSuchKey for a PUT that creates the object must not count as a conflict, since reading
		// again would not help.
		{method: "PUT", status: 404, code: "NoSuchKey", mark: nil, advice: ""},
	} {
		t.Run(c.method+" "+c.code, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBucket()
				b, sent := f.mustOpen(t, &s3.Options{Prefix: "app/"}), 0
				f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
					if r.Method != c.method {
						return serve(), nil
					}
					sent++
					return errorResponse(c.status, c.code), nil
				}
				began := time.Now()
				err := tryAcquire(t, b, "k", "a")
				wantOnlySentinel(t, err, c.mark)
				if cause, ok := errors.AsType[smithy.APIError](err); !ok || cause.ErrorCode() != c.code {
					t.Errorf("%v lacks the SDK's error", err)
				}
				if text := err.Error(); !strings.Contains(text, c.advice) || !strings.Contains(text, `"k" on s3://locks/app:`) {
					t.Errorf("%v lacks the key, the bucket or %q", err, c.advice)
				}
				if repeated, took := sent > 1, time.Since(began); repeated != (c.mark == backend.ErrUnavailable) || took > time.Second {
					t.Errorf("the request was sent %d times in %v", sent, took)
				}
			})
		})
	}
}

func TestConnectionErrorsAreClassified(t *testing.T) {
	for cause, mark := range map[error]error{
		errors.New("http: server closed idle connection"):                 backend.ErrUnavailable,
		&tls.CertificateVerificationError{Err: errors.New("expired")}:     nil,
		&net.OpError{Op: "remote error", Err: errors.New("tls: refused")}: nil,
		http.ErrSchemeMismatch: nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBucket()
			f.hook = func(*http.Request, func() *http.Response) (*http.Response, error) { return nil, cause }
			err := tryAcquire(t, newBackend(t, f.client(), nil), "k", "a")
			wantOnlySentinel(t, err, mark)
			wantErrorIs(t, err, cause)
		})
	}
}

// HTTP/2 reports a reset stream with an error that does not come from package net. It must still
// count as ErrUnavailable.
func TestBrokenBodyIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		b := f.mustOpen(t, nil)
		held := mustAcquire(t, b, "k", "a")
		f.editReplies("GET", func(r *http.Response) {
			r.Body = io.NopCloser(io.MultiReader(io.LimitReader(r.Body, 10), iotest.ErrReader(errors.New("stream error"))))
		})
		wantOnlySentinel(t, b.Renew(t.Context(), held), backend.ErrUnavailable)
		wantOnlySentinel(t, tryAcquire(t, b, "without an object", "a"), backend.ErrUnavailable)
		_, err := b.List(t.Context(), "")
		wantOnlySentinel(t, err, backend.ErrUnavailable)

		// A complete reply that is not XML comes from a wrong endpoint, and waiting would not help.
		f.editReplies("GET", func(r *http.Response) { r.Body = io.NopCloser(strings.NewReader("<html><p>Not found</html>")) })
		wantOnlySentinel(t, tryAcquire(t, b, "without an object", "a"), nil)
	})
}

func TestMissingCredentialsAreAPermanentError(t *testing.T) {
	none := errors.New("no credentials")
	client := newFakeBucket().client(func(o *awss3.Options) {
		o.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return aws.Credentials{}, none })
	})
	err := tryAcquire(t, newBackend(t, client, nil), "k", "a")
	wantOnlySentinel(t, err, nil)
	wantErrorIs(t, err, none)
}

func TestTimeoutLimitsEachRequestOfList(t *testing.T) {
	for _, listing := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBucket()
			b := f.mustOpen(t, &s3.Options{Timeout: time.Second})
			f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
				if r.URL.Query().Has("list-type") != listing {
					return serve(), nil
				}
				<-r.Context().Done()
				return nil, r.Context().Err()
			}
			began := time.Now()
			_, err := b.List(t.Context(), "")
			wantOnlySentinel(t, err, backend.ErrUnavailable)
			if took := time.Since(began); took != time.Second {
				t.Errorf("List took %v, want the Timeout", took)
			}
		})
	}
}

func TestUnsafeServersAreRefusedWithTheReason(t *testing.T) {
	ignore := func(header string) func(*fakeBucket) {
		return func(f *fakeBucket) {
			f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
				r.Header.Del(header)
				return serve(), nil
			}
		}
	}
	for _, c := range []struct {
		reason string
		spoil  func(*fakeBucket)
	}{
		{"out of date", ignore("If-Match")},
		{"existed already", ignore("If-None-Match")},
		{"no ETag", func(f *fakeBucket) { f.editReplies("GET", func(r *http.Response) { r.Header.Del("ETag") }) }},
		{"no ETag", func(f *fakeBucket) { f.editReplies("PUT", func(r *http.Response) { r.Header.Del("ETag") }) }},
		{"from a cache", func(f *fakeBucket) { f.editReplies("GET", func(r *http.Response) { r.Header.Set("Age", "7") }) }},
	} {
		f := newFakeBucket()
		f.mustOpen(t, nil)
		c.spoil(f)
		err := tryAcquire(t, newBackend(t, f.client(), nil), "k", "a")
		wantOnlySentinel(t, err, cas.ErrUnsafe)
		if !strings.Contains(err.Error(), c.reason) || len(f.objects) != 1 {
			t.Errorf("got %v and %d objects, want the reason %q and only the check's object", err, len(f.objects), c.reason)
		}
	}
}

// A new backend sends several PUTs for its first lock. Each round makes one of them fail twice,
// with the client's own retries off. Locking must still work. In particular, a 409 leaves the
// object unchanged, which must not make the self-test reject the bucket.
func TestRetriedWritesAreIdempotent(t *testing.T) {
	for name, fail := range map[string]func(serve func() *http.Response) (*http.Response, error){
		"409": func(func() *http.Response) (*http.Response, error) {
			return errorResponse(409, "ConditionalRequestConflict"), nil
		},
		"500 after the write": func(serve func() *http.Response) (*http.Response, error) {
			serve()
			return errorResponse(500, "InternalError"), nil
		},
		"lost reply": func(serve func() *http.Response) (*http.Response, error) {
			serve()
			return nil, io.ErrUnexpectedEOF
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const puts = 6 // four for the self-test, one for Acquire and one for Release
				for victim := range puts {
					f, sent := newFakeBucket(), 0
					f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
						if r.Method == "PUT" {
							if sent++; sent > victim && sent <= victim+2 {
								return fail(serve)
							}
						}
						return serve(), nil
					}
					b := newBackend(t, f.client(func(o *awss3.Options) { o.RetryMaxAttempts = 1 }), nil)
					held := mustAcquire(t, b, "k", "a")
					wantErrorIs(t, tryAcquire(t, b, "k", "b"), backend.ErrHeld)
					wantErrorIs(t, b.Release(t.Context(), held), nil)
					if seen, err := b.Inspect(t.Context(), "k"); err != nil || seen.Held || sent < puts+2 {
						t.Errorf("PUT %d of %d failed: Inspect = %+v, %v; want a free key", victim, sent, seen, err)
					}
				}
			})
		})
	}
}

func TestFailureOfCredentialsThatHaveWorkedIsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetchErr error
		fetches := 0
		f := newFakeBucket()
		b := newBackend(t, f.client(func(o *awss3.Options) {
			o.Credentials = aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				fetches++
				return aws.Credentials{AccessKeyID: "dummy", SecretAccessKey: "dummy", CanExpire: true, Expires: time.Now().Add(time.Hour)}, fetchErr
			}))
		}), nil)
		held := mustAcquire(t, b, "k", "a")

		f.editReplies("GET", func(r *http.Response) { *r = *errorResponse(http.StatusBadRequest, "ExpiredToken") })
		wantOnlySentinel(t, b.Renew(t.Context(), held), backend.ErrUnavailable)
		f.hook, fetchErr = nil, errors.New("no credentials")
		wantOnlySentinel(t, b.Renew(t.Context(), held), backend.ErrUnavailable)
		fetchErr = nil
		wantErrorIs(t, b.Renew(t.Context(), held), nil)
		if fetches != 3 {
			t.Errorf("the credentials were fetched %d times, want 3", fetches)
		}
	})
}

func TestExpiryOfCredentialsThatHaveOnlyListedIsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		b := newBackend(t, f.client(), nil)
		_, err := b.List(t.Context(), "")
		wantErrorIs(t, err, nil)
		f.editReplies("GET", func(r *http.Response) { *r = *errorResponse(http.StatusBadRequest, "ExpiredToken") })
		wantOnlySentinel(t, tryAcquire(t, b, "k", "a"), backend.ErrUnavailable)
	})
}

// Credentials that have expired before their first use are renewed once. If that does not help,
// only an operator can, so the error must not be an outage.
func TestCredentialsThatExpiredBeforeTheirFirstUse(t *testing.T) {
	for _, code := range []string{"ExpiredToken", "TokenRefreshRequired"} {
		// open returns a backend whose server is busy for some requests, and refuses the first
		// credentials of the provider. It also returns the number of refusals.
		open := func(t *testing.T, busyRequests, staleFetches int) (*cas.Backend, *int) {
			f, refusals := newFakeBucket(), new(int)
			f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
				if busyRequests--; busyRequests >= 0 {
					return errorResponse(http.StatusServiceUnavailable, "SlowDown"), nil
				}
				if r.Header.Get("X-Amz-Security-Token") == "stale-secret" {
					*refusals++
					return errorResponse(http.StatusBadRequest, code), nil
				}
				return serve(), nil
			}
			return newBackend(t, f.client(func(o *awss3.Options) {
				o.Credentials = aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
					token := "fresh-secret"
					if staleFetches--; staleFetches >= 0 {
						token = "stale-secret"
					}
					return aws.Credentials{AccessKeyID: "dummy", SecretAccessKey: "dummy", SessionToken: token}, nil
				}))
			}), nil), refusals
		}
		for name, test := range map[string]func(*testing.T){
			"are renewed": func(t *testing.T) {
				b, _ := open(t, 0, 1)
				mustAcquire(t, b, "k", "a")
			},
			"fail for good if the new ones have expired too": func(t *testing.T) {
				b, refusals := open(t, 0, 2)
				err := tryAcquire(t, b, "k", "a")
				wantOnlySentinel(t, err, nil)
				if cause, ok := errors.AsType[smithy.APIError](err); !ok || cause.ErrorCode() != code {
					t.Errorf("got %v, want the cause %s", err, code)
				}
				if text := err.Error(); !strings.Contains(text, "log in again") || strings.Contains(text, "stale-secret") || *refusals != 2 {
					t.Errorf("got %v after %d requests, want advice without the token after 2", err, *refusals)
				}
				mustAcquire(t, b, "k", "b") // the operator has logged in
			},
			"are renewed if an outage has used up the retries": func(t *testing.T) {
				b, _ := open(t, 4, 1)
				wantOnlySentinel(t, tryAcquire(t, b, "k", "a"), backend.ErrUnavailable)
				mustAcquire(t, b, "k", "b")
			},
		} {
			t.Run(code+" "+name, func(t *testing.T) { synctest.Test(t, test) })
		}
	}
}

// MinIO reports expired temporary credentials as an unknown access key. If they have worked before,
// the backend must return ErrUnavailable and fetch new credentials.
func TestExpiredTemporaryCredentialsCountAsAnOutage(t *testing.T) {
	for token, want := range map[string]error{"session": backend.ErrUnavailable, "": nil} {
		fetches, f := 0, newFakeBucket()
		b := newBackend(t, f.client(func(o *awss3.Options) {
			o.Credentials = aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				fetches++
				return aws.Credentials{AccessKeyID: "dummy", SecretAccessKey: "dummy", SessionToken: token}, nil
			}))
		}), &s3.Options{Timeout: time.Minute})
		forget := func(r *http.Request, _ func() *http.Response) (*http.Response, error) {
			refusal := errorResponse(http.StatusForbidden, "InvalidAccessKeyId")
			refusal.Request = r
			return refusal, nil
		}
		f.hook = forget
		// The error is not an outage, since these credentials have never worked.
		wantOnlySentinel(t, tryAcquire(t, b, "k", "a"), nil)

		f.hook = nil
		held := mustAcquire(t, b, "k", "b")
		f.hook = forget
		wantOnlySentinel(t, b.Renew(t.Context(), held), want)
		f.hook = nil
		wantErrorIs(t, b.Renew(t.Context(), held), nil)
		if (fetches > 1) != (want != nil) {
			t.Errorf("with the session token %q, the credentials were fetched %d times", token, fetches)
		}
	}
}

// The self-test sends only quoted ETags, so it can't detect a server that ignores unquoted ones.
// The backend must check that itself, and reject the server.
func TestServerThatIgnoresETagsWithoutQuotesIsRefused(t *testing.T) {
	f := newFakeBucket()
	f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
		if strings.HasPrefix(r.Header.Get("If-Match"), `"`) {
			return errorResponse(http.StatusPreconditionFailed, "PreconditionFailed"), nil
		}
		r.Header.Del("If-Match")
		return serve(), nil
	}
	err := tryAcquire(t, newBackend(t, f.client(), nil), "k", "a")
	if !errors.Is(err, cas.ErrUnsafe) || !strings.Contains(err.Error(), "quotes") {
		t.Errorf("got %v, want cas.ErrUnsafe with a word about quotes", err)
	}
}

func TestErrorSuggestsAWrongRegionOnlyIfTheServerDoes(t *testing.T) {
	for message, want := range map[string]bool{"the region is wrong": true, "the access key is empty": false} {
		f := newFakeBucket()
		f.hook = func(*http.Request, func() *http.Response) (*http.Response, error) {
			return newResponse(http.StatusBadRequest, "<Error><Code>AuthorizationHeaderMalformed</Code><Message>"+message+"</Message></Error>"), nil
		}
		err := newBackend(t, f.client(), nil).Check(t.Context())
		if err == nil || strings.Contains(err.Error(), "the bucket's region") != want {
			t.Errorf("got %v; want advice about the region: %v", err, want)
		}
	}
}

// eofTrackingBody records whether the body of a reply was read to its end. net/http keeps the
// connection only in that case.
type eofTrackingBody struct {
	io.ReadCloser
	sawEOF *bool
}

func (b eofTrackingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	*b.sawEOF = err == io.EOF
	return n, err
}

// contextEndingWith returns a context that ends after d, with context.Canceled or
// context.DeadlineExceeded.
func contextEndingWith(ctx context.Context, err error, d time.Duration) (context.Context, context.CancelFunc) {
	if err == context.DeadlineExceeded {
		return context.WithTimeout(ctx, d)
	}
	ctx, cancel := context.WithCancel(ctx)
	time.AfterFunc(d, cancel)
	return ctx, cancel
}

func TestRequestContinuesAfterItsCallerHasGivenUp(t *testing.T) {
	const patience = 10 * time.Millisecond
	for name, c := range map[string]struct {
		answerAfter, endsAfter time.Duration
		wantRead               bool
		callErr                error
	}{
		"the answer is late":   {answerAfter: 2 * patience, endsAfter: 2 * patience, wantRead: true, callErr: context.Canceled},
		"the server is silent": {answerAfter: time.Hour, endsAfter: time.Second, wantRead: false, callErr: context.Canceled},
		"the deadline passes":  {answerAfter: 2 * patience, endsAfter: 2 * patience, wantRead: true, callErr: context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBucket()
				b := f.mustOpen(t, nil)
				read := false
				f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
					if !sleep.For(r.Context(), c.answerAfter) {
						return nil, r.Context().Err()
					}
					resp := serve()
					resp.Body = eofTrackingBody{resp.Body, &read}
					return resp, nil
				}
				began := time.Now()
				ctx, cancel := contextEndingWith(t.Context(), c.callErr, patience)
				defer cancel()
				_, err := b.Inspect(ctx, "k")
				wantErrorIs(t, err, c.callErr)
				if got := time.Since(began); got != patience {
					t.Errorf("the call returned after %v, want %v", got, patience)
				}
				wantErrorIs(t, b.Close(t.Context()), nil)
				if got := time.Since(began); got != c.endsAfter || read != c.wantRead {
					t.Errorf("the request ended after %v, and its reply was read: %v; want %v and %v", got, read, c.endsAfter, c.wantRead)
				}
			})
		})
	}
}

// The write of a cancelled Acquire reaches the server after the Release. It must fail, so that the
// key stays free.
func TestWriteThatOutlastsItsCallerLeavesNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		b := f.mustOpen(t, nil)
		ctx, giveUp := context.WithCancel(t.Context())
		f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
			if r.Method == http.MethodPut && ctx.Err() == nil {
				giveUp()
				time.Sleep(100 * time.Millisecond)
			}
			return serve(), nil
		}
		want := newLease("k", "a")
		_, err := b.Acquire(ctx, want)
		wantErrorIs(t, err, context.Canceled)
		wantErrorIs(t, b.Release(t.Context(), want), nil)
		time.Sleep(time.Second)
		wantErrorIs(t, tryAcquire(t, b, "k", "b"), nil)
	})
}
