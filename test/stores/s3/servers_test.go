package s3_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

func TestGarageIsRefused(t *testing.T) {
	server := s3test.Garage(t)
	client := server.Client(t)
	b := openBackend(t, client, nil)
	for _, err := range []error{tryAcquire(t, b, "k"), b.Check(t.Context()), tryAcquire(t, b, "k")} {
		if !errors.Is(err, cas.ErrUnsafe) || errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), "accepted a version that was out of date") {
			t.Errorf("got %v, want ErrUnsafe with the reason", err)
		}
		t.Logf("%s: %v", server.Version, err)
	}
	if names := listObjects(t, client, s3test.Bucket); len(names) != 1 {
		t.Errorf("the bucket has %q, want only the check's object", names)
	}
}

func TestMinIO(t *testing.T) {
	server := s3test.MinIO(t)
	for name, test := range map[string]func(*testing.T, *s3test.Server){
		"names": testNames, "prefixes": testPrefixes, "cold starts": testColdStarts, "versioned bucket": testVersionedBucket,
		"skewed client": testSkewedClient, "mistakes": testMisconfiguration, "policy": testPolicy, "lifecycle": testLifecycle,
		"deleted object": testDeletedObject,
	} {
		t.Run(name, func(t *testing.T) { test(t, server) })
	}
}

func testNames(t *testing.T, server *s3test.Server) {
	// This is the longest allowed prefix.
	b := openBackend(t, server.Client(t), &s3.Options{Prefix: strings.Repeat("ä +%?#/", 64)})
	keys := []string{
		"a", "A", "a/", "a/b", "a//b", "a_b", "/", ".", "..", "../../a", `a\b`, "a b", "a+b", "a%2Fb", "a?b#c", "<&>", "a\r\nb",
		"\xff", "\xfe", "\u00e4", "a\u0308", strings.Repeat("\xff", backend.MaxKey), strings.Repeat("\xff", backend.MaxKey-1),
	}
	for _, key := range keys {
		must(t, tryAcquire(t, b, key))
	}
	slices.Sort(keys)
	if got := listKeys(t, b, ""); !slices.Equal(got, keys) {
		t.Errorf("List = %q, want %q", got, keys)
	}
	if got, want := listKeys(t, b, "a/"), []string{"a/", "a//b", "a/b"}; !slices.Equal(got, want) {
		t.Errorf("List(a/) = %q, want %q", got, want)
	}
}

func testPrefixes(t *testing.T, server *s3test.Server) {
	client := server.Client(t)
	for _, prefix := range []string{"p/distmutex-v1", "p/q", "pq", "p"} {
		b := openBackend(t, client, &s3.Options{Prefix: prefix})
		must(t, tryAcquire(t, b, "k"))
		if got := listKeys(t, b, ""); len(got) != 1 {
			t.Errorf("prefix %q: List = %q, want one key", prefix, got)
		}
	}
	if err := tryAcquire(t, openBackend(t, client, &s3.Options{Prefix: "p/"}), "k"); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("with a final slash: got %v, want ErrHeld", err)
	}
}

// Many new backends start on an empty folder at once, and try to acquire the same key. Exactly one
// must succeed, and the others must get ErrHeld.
func testColdStarts(t *testing.T, server *s3test.Server) {
	errs := make([]error, 32)
	var wg sync.WaitGroup
	for i := range errs {
		b := openBackend(t, server.Client(t), &s3.Options{Prefix: "cold", Timeout: time.Minute})
		wg.Go(func() { errs[i] = tryAcquire(t, b, "k") })
	}
	wg.Wait()
	if rest := slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, backend.ErrHeld) }); len(rest) != 1 || rest[0] != nil {
		t.Errorf("got %v beside ErrHeld, want one grant", rest)
	}
}

func testVersionedBucket(t *testing.T, server *s3test.Server) {
	client, bucket := server.Client(t), newBucket(t, server, "versioned")
	_, err := client.PutBucketVersioning(t.Context(), &awss3.PutBucketVersioningInput{
		Bucket: bucket, VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
	})
	must(t, err)
	b, err := s3.New(client, *bucket, withLongTimeout(nil))
	must(t, err)
	var last backend.Token
	for range 3 {
		held, err := b.Acquire(t.Context(), newLease("k"))
		must(t, err)
		must(t, b.Renew(t.Context(), held))
		if err := tryAcquire(t, b, "k"); !errors.Is(err, backend.ErrHeld) || held.Token <= last {
			t.Errorf("got %v and the token %d, want ErrHeld and more than %d", err, held.Token, last)
		}
		last = held.Token
		must(t, b.Release(t.Context(), held))
		deleteAll(t, client, *bucket) // leaves delete markers, as a lifecycle rule does
	}
}

// Release writes without reading first, so it may send a PUT with If-Match for an object that was
// deleted. Some versions of MinIO accept that PUT, and create the object again. Even then, Release
// must not free another holder's lock, and tokens must keep rising.
func testDeletedObject(t *testing.T, server *s3test.Server) {
	client, bucket := server.Client(t), newBucket(t, server, "deleted")
	one, err := s3.New(client, *bucket, withLongTimeout(nil))
	must(t, err)
	other, err := s3.New(client, *bucket, withLongTimeout(nil))
	must(t, err)
	lose := func() backend.Lease {
		held, err := one.Acquire(t.Context(), newLease("k"))
		must(t, err)
		deleteAll(t, client, *bucket)
		return held
	}

	stale := lose()
	between, err := other.Acquire(t.Context(), newLease("k"))
	must(t, err)
	if err := one.Release(t.Context(), stale); !errors.Is(err, backend.ErrLost) {
		t.Errorf("Release while another holds: got %v, want ErrLost", err)
	}
	must(t, other.Renew(t.Context(), between))
	must(t, other.Release(t.Context(), between))

	stale = lose()
	between, err = other.Acquire(t.Context(), newLease("k"))
	must(t, err)
	deleteAll(t, client, *bucket)
	// This Release may recreate the object with a token counter below between.Token.
	must(t, one.Release(t.Context(), stale))
	if next, err := other.Acquire(t.Context(), newLease("k")); err != nil || next.Token <= between.Token {
		t.Errorf("got the token %d and %v, want more than %d", next.Token, err, between.Token)
	}
}

// Under synctest the client's clock is in the year 2000, so the server rejects the client's first
// signature. With the SDK's clock correction, locking must still work. Without that correction,
// locking must fail with an error that gives advice.
func testSkewedClient(t *testing.T, server *s3test.Server) {
	o := &s3.Options{Prefix: "skewed"}
	skewed := func(correct bool) *awss3.Client {
		return server.Client(t, func(o *awss3.Options) {
			// Disable keep-alives, since an idle connection would keep synctest's clock from
			// advancing.
			o.HTTPClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
			o.DisableClockSkewCorrection = !correct
		})
	}
	b := openBackend(t, server.Client(t), o)
	first, err := b.Acquire(t.Context(), newLease("k"))
	must(t, err)
	must(t, b.Release(t.Context(), first))
	corrected, uncorrected := skewed(true), skewed(false)
	synctest.Test(t, func(t *testing.T) {
		if err := tryAcquire(t, openBackend(t, uncorrected, o), "k"); err == nil || errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), "this machine's clock") {
			t.Errorf("without the correction: got %v, want advice", err)
		}
		held, err := openBackend(t, corrected, o).Acquire(t.Context(), newLease("k"))
		if err != nil || held.Token <= first.Token {
			t.Errorf("got the token %d and %v, want more than %d", held.Token, err, first.Token)
		}
	})
	if err := tryAcquire(t, b, "k"); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("got %v, want ErrHeld: the term must count by the server's clock", err)
	}
}

// A configuration error must not be reported as an outage. Otherwise Lock would wait for the store
// to recover.
func testMisconfiguration(t *testing.T, server *s3test.Server) {
	const secret = "a-wrong-secret"
	for _, c := range []struct {
		want, bucket string
		change       func(*awss3.Options)
	}{
		{"NoSuchBucket", "missing", func(*awss3.Options) {}},
		{"SignatureDoesNotMatch", s3test.Bucket, func(o *awss3.Options) { o.Credentials = s3test.Credentials(s3test.AccessKey, secret, "") }},
		{"InvalidAccessKeyId", s3test.Bucket, func(o *awss3.Options) { o.Credentials = s3test.Credentials("nobody", secret, "") }},
		{"AccessDenied", s3test.Bucket, func(o *awss3.Options) { o.Credentials = nil }},
		{"HTTP response to HTTPS", s3test.Bucket, func(o *awss3.Options) { o.BaseEndpoint = new("https://" + server.Addr) }},
	} {
		b, err := s3.New(server.Client(t, c.change), c.bucket, &s3.Options{Timeout: time.Minute})
		must(t, err)
		err = tryAcquire(t, b, "k")
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, secret) || errors.Is(err, backend.ErrUnavailable) || !backend.Unsent(err) {
			t.Errorf("got %v, want %s, unsent and without a mark", err, c.want)
		}
	}
}

func openBackend(t testing.TB, client *awss3.Client, o *s3.Options) *cas.Backend {
	t.Helper()
	b, err := s3.New(client, s3test.Bucket, withLongTimeout(o))
	must(t, err)
	return b
}

// withLongTimeout returns a copy of o in which Timeout defaults to a minute, which is long enough
// for a busy machine.
func withLongTimeout(o *s3.Options) *s3.Options {
	own := *cmp.Or(o, &s3.Options{})
	own.Timeout = cmp.Or(own.Timeout, time.Minute)
	return &own
}

// newLease returns a lease with a new owner.
func newLease(key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: time.Hour}
}

func tryAcquire(t *testing.T, b backend.Backend, key string) error {
	_, err := b.Acquire(t.Context(), newLease(key))
	return err
}

func listKeys(t *testing.T, b *cas.Backend, prefix string) (keys []string) {
	t.Helper()
	all, err := b.List(t.Context(), prefix)
	must(t, err)
	for _, l := range all {
		keys = append(keys, l.Key)
	}
	return keys
}

func newBucket(t *testing.T, server *s3test.Server, name string) *string {
	t.Helper()
	_, err := server.Client(t).CreateBucket(t.Context(), &awss3.CreateBucketInput{Bucket: &name})
	must(t, err)
	return &name
}

func listObjects(t testing.TB, client *awss3.Client, bucket string) (names []string) {
	t.Helper()
	for pages := awss3.NewListObjectsV2Paginator(client, &awss3.ListObjectsV2Input{Bucket: &bucket}); pages.HasMorePages(); {
		page, err := pages.NextPage(context.Background())
		must(t, err)
		for _, o := range page.Contents {
			names = append(names, *o.Key)
		}
	}
	return names
}

func deleteAll(t testing.TB, client *awss3.Client, bucket string) {
	t.Helper()
	for _, name := range listObjects(t, client, bucket) {
		_, err := client.DeleteObject(context.Background(), &awss3.DeleteObjectInput{Bucket: &bucket, Key: &name})
		must(t, err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
