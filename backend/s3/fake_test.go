package s3_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/s3"
)

// fakeBucket is a bucket that answers as the documentation of Amazon S3 says. The SDK calls it in
// place of an HTTP client, so it works in virtual time. The tests on real servers are in
// test/stores/s3.
type fakeBucket struct {
	mu       sync.Mutex
	objects  map[string]fakeObject
	requests map[string]int // counts by HTTP method; listings count as "LIST"

	// hook, if set, handles each request. serve gives it the bucket's own reply.
	hook func(r *http.Request, serve func() *http.Response) (*http.Response, error)
}

type fakeObject struct{ data, key string }

func (o fakeObject) etag() string { return fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(o.data))) }

const pageSize = 10

func newFakeBucket() *fakeBucket {
	return &fakeBucket{objects: map[string]fakeObject{}, requests: map[string]int{}}
}

func (f *fakeBucket) Do(r *http.Request) (*http.Response, error) {
	if f.hook != nil {
		return f.hook(r, func() *http.Response { return f.serve(r) })
	}
	return f.serve(r), nil
}

func (f *fakeBucket) serve(r *http.Request) *http.Response {
	f.mu.Lock()
	defer f.mu.Unlock()
	if q := r.URL.Query(); q.Has("list-type") {
		f.requests["LIST"]++
		return f.list(q.Get("prefix"), q.Get("continuation-token"))
	}
	f.requests[r.Method]++
	_, name, _ := strings.Cut(r.URL.Path[1:], "/")
	o, exists := f.objects[name]
	match := r.Header.Get("If-Match")
	switch {
	case !exists && (r.Method == http.MethodGet || match != ""):
		return errorResponse(http.StatusNotFound, "NoSuchKey")
	case r.Method == http.MethodGet:
		return newResponse(http.StatusOK, o.data, "ETag", o.etag(), "X-Amz-Meta-Distmutex-Key", o.key)
	case r.Method != http.MethodPut:
		return errorResponse(http.StatusMethodNotAllowed, "MethodNotAllowed")
	case match != "" && match != o.etag(), exists && r.Header.Get("If-None-Match") == "*":
		return errorResponse(http.StatusPreconditionFailed, "PreconditionFailed")
	}
	data, _ := io.ReadAll(r.Body)
	o = fakeObject{string(data), r.Header.Get("X-Amz-Meta-Distmutex-Key")}
	f.objects[name] = o
	return newResponse(http.StatusOK, "", "ETag", o.etag())
}

func (f *fakeBucket) list(prefix, after string) *http.Response {
	var body string
	n := 0
	for _, name := range slices.Sorted(maps.Keys(f.objects)) {
		if !strings.HasPrefix(name, prefix) || name <= after {
			continue
		}
		body += "<Contents><Key>" + name + "</Key></Contents>"
		if n++; n == pageSize {
			body += "<IsTruncated>true</IsTruncated><NextContinuationToken>" + name + "</NextContinuationToken>"
			break
		}
	}
	return newResponse(http.StatusOK, "<ListBucketResult>"+body+"</ListBucketResult>")
}

// newResponse returns a reply with the given names and values of headers.
func newResponse(status int, body string, headers ...string) *http.Response {
	w := httptest.NewRecorder()
	w.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	for h := range slices.Chunk(headers, 2) {
		w.Header().Set(h[0], h[1])
	}
	w.WriteHeader(status)
	w.WriteString(body)
	return w.Result()
}

func errorResponse(status int, code string) *http.Response {
	return newResponse(status, "<Error><Code>"+code+"</Code><Message>text</Message></Error>")
}

// takeRequestCounts returns the numbers of requests since its last call.
func (f *fakeBucket) takeRequestCounts() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer clear(f.requests)
	return maps.Clone(f.requests)
}

// editReplies calls change on the reply to each request with the given HTTP method.
func (f *fakeBucket) editReplies(method string, change func(*http.Response)) {
	f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
		resp := serve()
		if r.Method == method {
			change(resp)
		}
		return resp, nil
	}
}

func (f *fakeBucket) client(change ...func(*awss3.Options)) *awss3.Client {
	return awss3.New(awss3.Options{
		BaseEndpoint: new("http://127.0.0.1"), Region: "us-east-1", UsePathStyle: true, HTTPClient: f,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "dummy", SecretAccessKey: "dummy"}, nil
		}),
	}, change...)
}

// mustOpen returns a backend that has passed its self-test on the bucket.
func (f *fakeBucket) mustOpen(t *testing.T, o *s3.Options) *cas.Backend {
	t.Helper()
	b := newBackend(t, f.client(), o)
	wantErrorIs(t, b.Check(t.Context()), nil)
	return b
}

func newBackend(t *testing.T, client *awss3.Client, o *s3.Options) *cas.Backend {
	t.Helper()
	b, err := s3.New(client, "locks", o)
	wantErrorIs(t, err, nil)
	return b
}

func newLease(key, owner string) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: 10 * time.Second}
}

func mustAcquire(t *testing.T, b backend.Backend, key, owner string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), newLease(key, owner))
	wantErrorIs(t, err, nil)
	return held
}

func tryAcquire(t *testing.T, b backend.Backend, key, owner string) error {
	_, err := b.Acquire(t.Context(), newLease(key, owner))
	return err
}

func wantErrorIs(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}
