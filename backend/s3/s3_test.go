package s3_test

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/s3"
)

func TestNewChecksItsArgumentsAndSendsNothing(t *testing.T) {
	f := newFakeBucket()
	check := func(client *awss3.Client, bucket string, o s3.Options, want string) {
		t.Helper()
		_, err := s3.New(client, bucket, &o)
		if invalid, ok := errors.AsType[*backend.InvalidError](err); want == "" && err != nil || want != "" && (!ok || invalid.Field != want) {
			t.Errorf("bucket %q, %+v: got %v, want an invalid %q", bucket, o, err, want)
		}
	}
	client := f.client()
	check(nil, "locks", s3.Options{}, "Client")
	for endpoint, want := range map[string]string{
		"https://app:secret%zz@host": "Client", "https://app:1/secret@host": "Client", "app:secret@host": "Client", "https://app:secret@host": "",
	} {
		check(awss3.New(awss3.Options{BaseEndpoint: &endpoint}), "locks", s3.Options{}, want)
	}
	for _, bucket := range []string{"", "s3://locks", "locks/app", "..", "a b", strings.Repeat("a", 256), "arn:aws:s3::123456789012:accesspoint/abc.mrap"} {
		check(client, bucket, s3.Options{}, "Bucket")
	}
	for _, bucket := range []string{"a.b-c", "Old_Name", "arn:aws:s3:us-east-1:123456789012:accesspoint/locks"} {
		check(client, bucket, s3.Options{}, "")
	}
	for _, prefix := range []string{"/", "/a", "a//", "a//b", "a/../b", ".", "a\n", "\xff", strings.Repeat("a", 513)} {
		check(client, "locks", s3.Options{Prefix: prefix}, "Prefix")
	}
	check(client, "locks", s3.Options{Prefix: strings.Repeat("ä", 256)}, "")
	check(client, "locks", s3.Options{Skew: -1}, "Skew")
	check(client, "locks", s3.Options{Skew: 2 * time.Hour}, "Skew")
	check(client, "locks", s3.Options{Timeout: -1}, "Timeout")
	check(client, "locks", s3.Options{Poll: time.Second}, "Poll")
	if got := f.takeRequestCounts(); len(got) > 0 {
		t.Errorf("New sent %v", got)
	}
}

// Object names are a stored format. Clients that disagree on them don't exclude each other.
func TestObjectNamesAndMetadataFollowFormat1(t *testing.T) {
	for _, c := range []struct{ prefix, key, name, metadata string }{
		{"", "report", "distmutex-v1/report.845e91831319e89c4d656bdb80c278ac09a7230d61e5dfd2e1b1fbb436ac8917", "cmVwb3J0"},
		{"team/app", "order/7", "team/app/distmutex-v1/order_7.5d4be22fe79132a040c9b265458f0fc19bcf35b18da3689c030705d31d8c77ea", "b3JkZXIvNw"},
		{"team/app/", "../A-\xff", "team/app/distmutex-v1/___A-_.19a08c2e0521b623783990febe983afb9da7576db8a02dfddeaadc981314c56e", "Li4vQS3_"},
		{"", strings.Repeat("x", 1023), "distmutex-v1/" + strings.Repeat("x", 64) + ".97c9d367e67d0cff2f99f4c97ddff45250552d880b0d2c57caf78b1483da8c56", strings.Repeat("eHh4", 341)},
	} {
		f := newFakeBucket()
		mustAcquire(t, f.mustOpen(t, &s3.Options{Prefix: c.prefix}), c.key, "a")
		if o := f.objects[c.name]; o.key != c.metadata || !strings.HasPrefix(o.data, `{"format":1,`) {
			t.Errorf("%q: got %v, want a record in %s with the metadata %s", c.key, f.objects, c.name, c.metadata)
		}
	}
}

// The object has the format of commit dd2b8bc, and the owner "a" holds its lock.
func TestObjectOfFormat1IsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		f.objects["distmutex-v1/report.845e91831319e89c4d656bdb80c278ac09a7230d61e5dfd2e1b1fbb436ac8917"] = fakeObject{
			key:  "cmVwb3J0",
			data: `{"format":1,"nonce":"N","token":5,"owner":"ypeBEsobvcr6wjGzmiPcTQ","first":5,"term":{"stamp":"S","length_ms":10000,"ends_us":946684810000000}}`,
		}
		b := f.mustOpen(t, nil)
		_, err := b.Acquire(t.Context(), newLease("report", "b"))
		wantErrorIs(t, err, backend.ErrHeld)
		if all, err := b.List(t.Context(), ""); err != nil || len(all) != 1 || all[0].Key != "report" || all[0].Token != 5 {
			t.Errorf("got %+v and %v, want the stored lock", all, err)
		}
		wantErrorIs(t, b.Renew(t.Context(), newLease("report", "a")), nil)
	})
}

func TestListFindsKeysByPrefixWithFewReads(t *testing.T) {
	long := strings.Repeat("x", 70)
	for _, bucket := range []string{"locks", "locks--use1-az4--x-s3"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBucket()
			f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
				if q := r.URL.Query(); bucket != "locks" && q.Has("prefix") && !strings.HasSuffix(q.Get("prefix"), "/") {
					return errorResponse(http.StatusBadRequest, "InvalidRequest"), nil
				}
				return serve(), nil
			}
			b, err := s3.New(f.client(func(o *awss3.Options) { o.DisableS3ExpressSessionAuth = new(true) }), bucket, nil)
			wantErrorIs(t, err, nil)
			keys := []string{"a.b", "a/b", "a\xff", long + "1", long + "2"}
			for i := range 2 * pageSize {
				keys = append(keys, fmt.Sprint("page/", i))
			}
			slices.Sort(keys)
			for _, key := range keys {
				mustAcquire(t, b, key, "a")
			}
			f.objects["distmutex-v1/README.txt"] = fakeObject{data: "not a lock"}
			f.objects["distmutex-v1/other.db"] = fakeObject{data: "not a lock"}

			for _, prefix := range []string{"", "a", "a/", long + "1", "page/1", "none"} {
				f.takeRequestCounts()
				all, err := b.List(t.Context(), prefix)
				wantErrorIs(t, err, nil)
				var got []string
				for _, l := range all {
					got = append(got, l.Key)
				}
				if want := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !strings.HasPrefix(key, prefix) }); !slices.Equal(got, want) {
					t.Errorf("%s: List(%q) = %q, want %q", bucket, prefix, got, want)
				}
				if reads := f.takeRequestCounts()["GET"]; prefix != "" && reads > len(got)+2 {
					t.Errorf("%s: List(%q) read %d objects to find %d keys", bucket, prefix, reads, len(got))
				}
			}
		})
	}
}

func TestListReportsAnObjectWithoutItsKey(t *testing.T) {
	f := newFakeBucket()
	b := f.mustOpen(t, nil)
	held := mustAcquire(t, b, "k", "a")
	for name, o := range f.objects {
		// Pretend that the object was copied without its metadata.
		f.objects[name] = fakeObject{data: o.data}
	}
	_, err := b.List(t.Context(), "k")
	wantErrorIs(t, err, cas.ErrBadRecord)
	wantErrorIs(t, b.Renew(t.Context(), held), nil)
	if all, err := b.List(t.Context(), "k"); err != nil || len(all) != 1 {
		t.Errorf("after a write, List = %v, %v; want the key", all, err)
	}
}

func TestListSkipsAnObjectThatHasJustExpired(t *testing.T) {
	f := newFakeBucket()
	b := f.mustOpen(t, nil)
	mustAcquire(t, b, "k", "a")
	f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
		if r.URL.Query().Has("list-type") {
			defer clear(f.objects)
		}
		return serve(), nil
	}
	if all, err := b.List(t.Context(), ""); err != nil || len(all) > 0 {
		t.Errorf("List = %v, %v; want nothing", all, err)
	}
}

// A process that makes a single attempt has only the Date header to tell whether a lease has
// expired. It may get the lock late, but must never get it early.
func TestLockOfADeadHolderExpiresLateButNeverEarly(t *testing.T) {
	for _, c := range []struct {
		name string
		// ahead is how far the server's clock is ahead in the later replies.
		skew, ahead time.Duration
		after       time.Duration
		want        error
	}{
		{name: "within the term", skew: 0, ahead: 0, after: 10*time.Second - time.Millisecond, want: backend.ErrHeld},
		{
			name: "within the term, by a clock that is ahead", skew: 0, ahead: 2 * time.Second,
			after: 10*time.Second - time.Millisecond, want: backend.ErrHeld,
		},
		{
			name: "within the term, with a larger Skew", skew: time.Minute, ahead: time.Minute,
			after: 10*time.Second - time.Millisecond, want: backend.ErrHeld,
		},
		{name: "Skew and a second after the term", skew: 0, ahead: 0, after: 13 * time.Second, want: nil},
	} {
		for _, phase := range []time.Duration{0, 999 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBucket()
				time.Sleep(phase)
				mustAcquire(t, f.mustOpen(t, &s3.Options{Skew: c.skew}), "k", "dead")
				time.Sleep(c.after)
				f.editReplies("GET", func(r *http.Response) { r.Header.Set("Date", time.Now().Add(c.ahead).UTC().Format(http.TimeFormat)) })
				if err := tryAcquire(t, f.mustOpen(t, nil), "k", "next"); !errors.Is(err, c.want) {
					t.Errorf("%s, %v into a second: got %v, want %v", c.name, phase, err, c.want)
				}
			})
		}
	}
}

func TestLeaseExpiresByTheLocalClockWithoutADateHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		f.editReplies("GET", func(r *http.Response) { r.Header.Del("Date") })
		mustAcquire(t, f.mustOpen(t, nil), "k", "dead")
		time.Sleep(time.Minute)
		b := f.mustOpen(t, nil)
		wantErrorIs(t, tryAcquire(t, b, "k", "a"), backend.ErrHeld)
		time.Sleep(10 * time.Second)
		mustAcquire(t, b, "k", "b")
	})
}

func TestDeletedObjectIsALostLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		b := f.mustOpen(t, nil)
		held := mustAcquire(t, b, "k", "a")
		time.Sleep(time.Millisecond)
		f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
			// Delete the object between the renewal's read and its write.
			if r.Header.Get("If-Match") != "" {
				clear(f.objects)
				f.hook = nil
			}
			return serve(), nil
		}
		wantErrorIs(t, b.Renew(t.Context(), held), backend.ErrLost)
		if next := mustAcquire(t, b, "k", "b"); next.Token <= held.Token {
			t.Errorf("got the token %d after %d", next.Token, held.Token)
		}
	})
}

func TestOversizedObjectIsLeftAlone(t *testing.T) {
	f := newFakeBucket()
	b := f.mustOpen(t, nil)
	wantErrorIs(t, b.Release(t.Context(), mustAcquire(t, b, "k", "a")), nil)
	for name, o := range f.objects {
		f.objects[name] = fakeObject{o.data + strings.Repeat(" ", cas.MaxRecord), o.key}
	}
	before := maps.Clone(f.objects)
	wantErrorIs(t, tryAcquire(t, b, "k", "b"), cas.ErrBadRecord)
	if !maps.Equal(f.objects, before) {
		t.Error("an object was overwritten")
	}
}

func TestShortLifecycleRuleIsReportedOnce(t *testing.T) {
	for days, want := range map[int]int{1: 1, 30: 1, 32: 0} {
		f := newFakeBucket()
		f.editReplies("PUT", func(r *http.Response) {
			r.Header.Set("X-Amz-Expiration", `expiry-date="`+time.Now().UTC().AddDate(0, 0, days).Format(http.TimeFormat)+`", rule-id="tmp"`)
		})
		var reports []error
		mustAcquire(t, f.mustOpen(t, &s3.Options{Report: func(err error) { reports = append(reports, err) }}), "k", "a")
		if len(reports) != want {
			t.Errorf("a rule of %d days: got the reports %v, want %d", days, reports, want)
		}
		mustAcquire(t, f.mustOpen(t, nil), "without a Report", "a")
	}
}
