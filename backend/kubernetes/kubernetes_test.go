package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// fakeAPIServer implements, in memory, the part of an API server that locks need. It serves tests
// of timing and of rare replies; test/stores/kubernetes checks the rest on a real server.
type fakeAPIServer struct {
	mu        sync.Mutex
	leases    map[string]coordinationv1.Lease
	writes    int
	requests  []*http.Request
	intercept func(*http.Request) (*http.Response, error) // returns nil, nil to let a request pass
}

func (f *fakeAPIServer) setIntercept(refuse func(*http.Request) (*http.Response, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.intercept, f.requests = refuse, nil
}

// countRequests returns how many requests since setIntercept have part in their URL.
func (f *fakeAPIServer) countRequests(part string) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.requests {
		if strings.Contains(r.URL.String(), part) {
			n++
		}
	}
	return n
}

func newResponse(code int, contentType string, body []byte) *http.Response {
	return &http.Response{StatusCode: code, Body: io.NopCloser(bytes.NewReader(body)), Header: http.Header{
		"Content-Type": {contentType}, "Date": {time.Now().UTC().Format(http.TimeFormat)},
	}}
}

func errorResponse(e *apierrors.StatusError) *http.Response {
	e.ErrStatus.APIVersion, e.ErrStatus.Kind = "v1", "Status"
	body, _ := json.Marshal(e.ErrStatus)
	return newResponse(int(e.ErrStatus.Code), "application/json", body)
}

var leasesResource = coordinationv1.Resource("leases")

func (f *fakeAPIServer) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	f.requests = append(f.requests, r)
	refuse := f.intercept
	f.mu.Unlock()
	if refuse != nil {
		if response, err := refuse(r); response != nil || err != nil {
			return response, err
		}
	}
	if r.URL.Query().Has("watch") { // the fake watch never reports a change
		response := newResponse(http.StatusOK, "application/json", nil)
		body, w := io.Pipe()
		context.AfterFunc(r.Context(), func() { w.Close() })
		response.Body = body
		return response, nil
	}

	if r.URL.Query().Has("labelSelector") { // a sweep finds nothing
		return newResponse(http.StatusOK, "application/json", []byte(`{"apiVersion": "coordination.k8s.io/v1", "kind": "LeaseList"}`)), nil
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	var sent coordinationv1.Lease
	var body []byte
	_, sent.Name, _ = strings.Cut(r.URL.Path, "/leases/")
	if r.Method != "GET" {
		body, _ = io.ReadAll(r.Body)
		_ = json.Unmarshal(body, &sent)
	}
	l, exists := f.leases[sent.Name]
	switch {
	case !exists && r.Method != "POST":
		return errorResponse(apierrors.NewNotFound(leasesResource, sent.Name)), nil
	case r.Method == "GET":
	case sent.ResourceVersion != l.ResourceVersion:
		return errorResponse(apierrors.NewConflict(leasesResource, sent.Name, errors.New("modified"))), nil
	default:
		_ = json.Unmarshal(body, &l) // decoding into l merges the patch
		f.writes++
		l.APIVersion, l.Kind, l.ResourceVersion = "coordination.k8s.io/v1", "Lease", strconv.Itoa(f.writes)
		f.leases[l.Name] = l
	}
	body, _ = json.Marshal(l)
	return newResponse(http.StatusOK, "application/json", body), nil
}

func newFakeAPIServer() *fakeAPIServer {
	return &fakeAPIServer{leases: make(map[string]coordinationv1.Lease)}
}

func (f *fakeAPIServer) config() *rest.Config {
	return &rest.Config{Host: "http://127.0.0.1", Transport: f}
}

func mustOpen(t *testing.T, config *rest.Config, o *Options) *cas.Backend {
	t.Helper()
	b, err := New(config, "locks", o)
	wantErrorIs(t, err, nil)
	t.Cleanup(func() { wantErrorIs(t, b.Close(context.Background()), nil) })
	wantErrorIs(t, b.Check(t.Context()), nil)
	return b
}

func newLease(key, owner string) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: 10 * time.Second}
}

func mustAcquire(t *testing.T, b backend.Backend, key string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), newLease(key, "holder"))
	wantErrorIs(t, err, nil)
	// The write starts a sweep. Let the sweep finish, or it could run into the next fault that the
	// test injects.
	synctest.Wait()
	return held
}

func wantErrorIs(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func runInBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func TestNewRefusesBadArguments(t *testing.T) {
	f := newFakeAPIServer()
	for _, c := range []struct {
		field     string
		config    *rest.Config
		namespace string
		o         Options
	}{
		{"Config", nil, "locks", Options{}},
		{"Config", &rest.Config{}, "locks", Options{}},
		{"Config", &rest.Config{Host: "127.0.0.1", TLSClientConfig: rest.TLSClientConfig{CAData: []byte("no PEM")}}, "locks", Options{}},
		{"Config", &rest.Config{Host: "https://app:secret%zz@host"}, "locks", Options{}},
		{"Config", &rest.Config{Host: "https://app:secret/x@host"}, "locks", Options{}},
		{"Namespace", f.config(), "", Options{}},
		{"Namespace", f.config(), "a/../b", Options{}},
		{"Namespace", f.config(), strings.Repeat("a", 64), Options{}},
		{"Identity", f.config(), "locks", Options{Identity: "a\x1b[2J"}},
		{"Identity", f.config(), "locks", Options{Identity: "\xff"}},
		{"Identity", f.config(), "locks", Options{Identity: strings.Repeat("a", 254)}},
		{"Skew", f.config(), "locks", Options{Skew: 2 * time.Hour}},
		{"Timeout", f.config(), "locks", Options{Timeout: -1}},
		{"Retain", f.config(), "locks", Options{Retain: time.Second}},
	} {
		_, err := New(c.config, c.namespace, &c.o)
		if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != c.field || strings.Contains(err.Error(), "secret") {
			t.Errorf("New(%q, %+v): %v, want an invalid %s", c.namespace, c.o, err, c.field)
		}
	}
	if _, err := New(f.config(), "locks", nil); err != nil || f.countRequests("") > 0 {
		t.Errorf("New: %v after %d requests, want nil and none", err, f.countRequests(""))
	}
}

func TestRateLimitsOfTheRestConfigAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, limiter := range []flowcontrol.RateLimiter{nil, flowcontrol.NewTokenBucketRateLimiter(1, 1)} {
			config := newFakeAPIServer().config()
			config.RateLimiter, config.ContentType = limiter, "application/vnd.kubernetes.protobuf"
			began := time.Now()
			b := mustOpen(t, config, nil)
			held := mustAcquire(t, b, "k")
			for range 10 {
				wantErrorIs(t, b.Renew(t.Context(), held), nil)
			}
			if took := time.Since(began); took > 0 {
				t.Errorf("the requests were delayed by %v", took)
			}
			if config.QPS != 0 || config.Dial != nil || config.GroupVersion != nil {
				t.Errorf("New has changed its argument: %+v", config)
			}
		}
	})
}

// refuseWith429 refuses the next n requests that have part in their URL.
func refuseWith429(part string, n int64, retryAfter string) func(*http.Request) (*http.Response, error) {
	var refused atomic.Int64
	return func(r *http.Request) (*http.Response, error) {
		if !strings.Contains(r.URL.String(), part) || refused.Add(1) > n {
			return nil, nil
		}
		response := newResponse(http.StatusTooManyRequests, "text/plain", []byte("Too many requests, please try again later."))
		response.Header.Set("Retry-After", retryAfter)
		return response, nil
	}
}

func TestRequestsPauseAfterA429(t *testing.T) {
	for header, want := range map[string]time.Duration{"3": 3 * time.Second, "": time.Second, "-5": time.Second, "99999999999": time.Minute} {
		runInBubble(t, "Retry-After "+header, func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), &Options{Timeout: time.Hour})
			f.setIntercept(refuseWith429("", 1, header))
			began := time.Now()
			mustAcquire(t, b, "k")
			if took := time.Since(began); took < want || took > want+want/8 {
				t.Errorf("the request was repeated after %v, want %v", took, want)
			}
		})
	}
	runInBubble(t, "other keys pause, and held ones do not", func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		held := mustAcquire(t, b, "held")
		f.setIntercept(refuseWith429("", 1, "30"))
		// Stop before the 30 s pause is nearly over. With less than Options.Timeout left, a call
		// would wait for the pause to end instead of failing.
		for range 9 {
			_, err := b.Acquire(t.Context(), newLease("other", "a"))
			if wantErrorIs(t, err, backend.ErrUnavailable); !apierrors.IsTooManyRequests(err) {
				t.Errorf("%v does not wrap the server's reply", err)
			}
			wantErrorIs(t, b.Renew(t.Context(), held), nil)
			time.Sleep(3 * time.Second)
		}
		if n := f.countRequests("/other"); n != 1 {
			t.Errorf("%d requests for the other key, want only the one that was refused", n)
		}
		time.Sleep(7 * time.Second)
		mustAcquire(t, b, "other")
	})
	runInBubble(t, "a refused renewal is repeated within its term", func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		held := mustAcquire(t, b, "k")
		time.Sleep(4 * time.Second)
		f.setIntercept(refuseWith429("", 1, "30"))
		began := time.Now()
		wantErrorIs(t, b.Renew(t.Context(), held), nil)
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("the renewal paused for %v, want half of the 6s that were left", took)
		}
	})
	runInBubble(t, "a pause ends with its context", func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		f.setIntercept(refuseWith429("", 1, "3"))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		began := time.Now()
		_, err := b.Acquire(ctx, newLease("k", "a"))
		if wantErrorIs(t, err, context.Canceled); time.Since(began) != time.Second {
			t.Errorf("returned after %v, want 1s", time.Since(began))
		}
	})
}

func TestErrorsAreClassified(t *testing.T) {
	proxy := func(code int) *http.Response { return newResponse(code, "text/html", []byte("from a proxy")) }
	for _, c := range []struct {
		name     string
		response *http.Response
		err      error
		want     error // the error that the result must match; nil if it stays unclassified
	}{
		{"400", errorResponse(apierrors.NewBadRequest("bad")), nil, nil},
		{"404 of a proxy is no missing Lease", proxy(404), nil, nil},
		{"408", proxy(408), nil, backend.ErrUnavailable},
		{"409 of a proxy is no conflict", proxy(409), nil, backend.ErrUnavailable},
		{"410", errorResponse(apierrors.NewResourceExpired("too old")), nil, backend.ErrUnavailable},
		{"500", errorResponse(apierrors.NewInternalError(errors.New("etcdserver: leader changed"))), nil, backend.ErrUnavailable},
		{"501", proxy(501), nil, nil},
		{"502", proxy(502), nil, backend.ErrUnavailable},
		{"503", errorResponse(apierrors.NewServiceUnavailable("starting")), nil, backend.ErrUnavailable},
		{"504", errorResponse(apierrors.NewTimeoutError("", 1)), nil, backend.ErrUnavailable},
		{"a login page", proxy(200), nil, nil},
		{"lost connection", nil, errors.New("http2: client connection lost"), backend.ErrUnavailable},
		{"reset stream", nil, errors.New("stream error: stream ID 7; INTERNAL_ERROR; received from peer"), backend.ErrUnavailable},
		{"a credential plugin that has worked", nil, errors.New("getting credentials: exec: executable login failed"), backend.ErrUnavailable},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), nil)
			f.setIntercept(func(*http.Request) (*http.Response, error) { return c.response, c.err })
			_, err := b.Acquire(t.Context(), newLease("k", "a"))
			if err == nil || backend.IsDefinite(err) || errors.Is(err, backend.ErrUnavailable) != (c.want != nil) || f.countRequests("") != 1 {
				t.Errorf("%v after %d requests, want one request and the mark %v", err, f.countRequests(""), c.want)
			}
		})
	}
}

// If the address leads to something other than an API server, or lacks https://, the error must
// explain that.
func TestErrorExplainsAWrongServerAddress(t *testing.T) {
	for want, answer := range map[string]func() *http.Response{
		"check the server's address: the server could not find": func() *http.Response { return newResponse(404, "text/plain", []byte("404 page not found")) },
		"check the server's address: serializer":                func() *http.Response { return newResponse(200, "text/html", []byte("<html></html>")) },
		"begin its address with https://": func() *http.Response {
			return newResponse(400, "", []byte("Client sent an HTTP request to an HTTPS server.\n"))
		},
	} {
		runInBubble(t, want, func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), nil)
			f.setIntercept(func(*http.Request) (*http.Response, error) { return answer(), nil })
			_, err := b.Acquire(t.Context(), newLease("k", "a"))
			if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("got %v, want a lasting error with %q", err, want)
			}
		})
	}
}

func TestLockRetriesOnlyDenialsThatMayBeTemporary(t *testing.T) {
	for name, denial := range map[string]func() *apierrors.StatusError{
		"401": func() *apierrors.StatusError { return apierrors.NewUnauthorized("") },
		"403": func() *apierrors.StatusError {
			return apierrors.NewForbidden(leasesResource, "k", errors.New("no Role"))
		},
	} {
		// deny makes the server unreachable for the duration down, and then makes it deny one HTTP
		// method for the duration denied. Such temporary denials occur in practice: an API server
		// that is starting answers 403 until it has read the Roles, and client-go replaces a
		// plugin's credentials only after a 401.
		deny := func(f *fakeAPIServer, method string, down, denied time.Duration) {
			began := time.Now()
			f.setIntercept(func(r *http.Request) (*http.Response, error) {
				switch since := time.Since(began); {
				case since < down:
					return nil, io.EOF
				case since < down+denied && r.Method == method:
					return errorResponse(denial()), nil
				}
				return nil, nil
			})
		}
		// lock checks that a Lock returns when about the duration after has passed. The Lock must
		// fail with the denial if denied is true, and succeed otherwise.
		lock := func(t *testing.T, b *cas.Backend, after time.Duration, denied bool) {
			t.Helper()
			s, err := mutex.NewSession(b, nil)
			wantErrorIs(t, err, nil)
			defer s.Close(t.Context())
			began := time.Now()
			err = s.Mutex("k").Do(t.Context(), func(context.Context) error { return nil })
			if took := time.Since(began); took < after || took > after+after/4 {
				t.Errorf("Lock returned after %v, want about %v", took, after)
			}
			if !denied {
				wantErrorIs(t, err, nil)
			} else if statusOf(err).Code != denial().ErrStatus.Code || errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("got %v, want the denial without a mark", err)
			}
		}
		unused := func(t *testing.T, f *fakeAPIServer) *cas.Backend {
			b, err := New(f.config(), "locks", nil)
			wantErrorIs(t, err, nil)
			t.Cleanup(func() { wantErrorIs(t, b.Close(context.Background()), nil) })
			return b
		}
		runInBubble(t, name+" after a success, each time", func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), nil)
			for range 3 {
				deny(f, "GET", 0, 20*time.Second)
				lock(t, b, 20*time.Second, false)
			}
		})
		runInBubble(t, name+" after an outage", func(t *testing.T) {
			f := newFakeAPIServer()
			deny(f, "GET", 10*time.Second, 10*time.Second)
			lock(t, unused(t, f), 20*time.Second, false)
		})
		runInBubble(t, name+" that lasts", func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), nil)
			deny(f, "GET", 0, 40*time.Second)
			// Lock keeps retrying after a 401, since the auth token may just have expired, and may
			// be replaced at any time.
			if name == "401" {
				lock(t, b, 40*time.Second, false)
			} else {
				lock(t, b, 30*time.Second, true)
			}
		})
		runInBubble(t, name+" from the beginning", func(t *testing.T) {
			f := newFakeAPIServer()
			b := unused(t, f)
			deny(f, "GET", 0, time.Hour)
			lock(t, b, 0, true)
			lock(t, b, 0, true)
		})
		runInBubble(t, name+" of a write", func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), nil)
			deny(f, "POST", 0, 20*time.Second)
			if name == "401" {
				lock(t, b, 20*time.Second, false)
			} else {
				lock(t, b, 0, true)
			}
		})
	}
}

func TestCredentialPluginThatNeverWorkedIsAPermanentError(t *testing.T) {
	f := newFakeAPIServer()
	f.setIntercept(func(*http.Request) (*http.Response, error) {
		return nil, errors.New("getting credentials: exec: executable login not found")
	})
	b, err := New(f.config(), "locks", nil)
	wantErrorIs(t, err, nil)
	defer b.Close(t.Context())
	if _, err := b.Acquire(t.Context(), newLease("k", "a")); err == nil || errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("got %v, want an error without a mark", err)
	}
}

func TestAbandonedRequestsCountTowardsMaxInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var waiting atomic.Int64
		pluginDone := make(chan struct{})
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		f.setIntercept(func(*http.Request) (*http.Response, error) {
			waiting.Add(1)
			<-pluginDone
			return nil, nil
		})
		for range 2 * maxInFlight {
			_, err := b.Inspect(t.Context(), "k")
			wantErrorIs(t, err, backend.ErrUnavailable)
		}
		if got := waiting.Load(); got != maxInFlight {
			t.Errorf("%d requests wait for the plugin, want %d", got, maxInFlight)
		}
		close(pluginDone)
		mustAcquire(t, b, "k")
	})
}

func TestDateHeaderIsTheStoresClock(t *testing.T) {
	for _, skew := range []time.Duration{0, 5 * time.Second, -1} {
		runInBubble(t, fmt.Sprint("Skew ", skew), func(t *testing.T) {
			f := newFakeAPIServer()
			try := func() error { // each try acts as a new process
				_, err := mustOpen(t, f.config(), &Options{Skew: skew}).Acquire(t.Context(), newLease("k", "next"))
				return err
			}
			time.Sleep(999 * time.Millisecond)
			mustAcquire(t, mustOpen(t, f.config(), &Options{Skew: skew}), "k")
			time.Sleep(10*time.Second + max(skew, time.Second))
			wantErrorIs(t, try(), backend.ErrHeld)
			time.Sleep(time.Millisecond)
			if skew >= 0 {
				wantErrorIs(t, try(), nil)
				return
			}
			time.Sleep(time.Hour)
			wantErrorIs(t, try(), backend.ErrHeld)
		})
	}
}

func TestWatchesAreSharedAndRetried(t *testing.T) {
	wait := func(t *testing.T, b *cas.Backend, waiters int, d time.Duration) {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		var wg sync.WaitGroup
		for i := range waiters {
			wg.Go(func() {
				if _, err := b.Wait(ctx, newLease("k", strconv.Itoa(i))); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Wait: %v, want it to wait until its deadline", err)
				}
			})
		}
		wg.Wait()
	}
	runInBubble(t, "waiters share one, which ends after them", func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), &Options{Report: func(err error) { t.Errorf("reported: %v", err) }})
		mustAcquire(t, b, "k")
		var stream context.Context
		f.setIntercept(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Has("watch") {
				stream = r.Context()
			}
			return nil, nil
		})
		wait(t, b, 3, 9*time.Second)
		synctest.Wait()
		if n := f.countRequests("watch=true"); n != 1 || stream.Err() != nil {
			t.Fatalf("%d watches, want one that still runs", n)
		}
		time.Sleep(watchLinger + time.Millisecond)
		wantErrorIs(t, stream.Err(), context.Canceled)
	})
	runInBubble(t, "waiters for many keys share one of all Leases", func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
		defer cancel()
		var wg sync.WaitGroup
		for i := range 5 * maxWatches {
			key := mustAcquire(t, b, strconv.Itoa(i)).Key
			wg.Go(func() { _, _ = b.Wait(ctx, newLease(key, "waiter")) })
		}
		wg.Wait()
		if n := f.countRequests("watch=true"); n != maxWatches+1 {
			t.Errorf("%d watches, want %d", n, maxWatches+1)
		}
	})
	runInBubble(t, "a failure is reported, and tried again after a while", func(t *testing.T) {
		f := newFakeAPIServer()
		var reports atomic.Int64
		b := mustOpen(t, f.config(), &Options{Report: func(err error) {
			if apierrors.IsResourceExpired(err) {
				reports.Add(1)
			}
		}})
		mustAcquire(t, b, "k")
		f.setIntercept(func(r *http.Request) (*http.Response, error) {
			if !r.URL.Query().Has("watch") {
				return nil, nil
			}
			return newResponse(200, "application/json", []byte(`{"type":"ERROR","object":{"apiVersion":"v1","kind":"Status","status":"Failure","reason":"Expired","code":410}}`)), nil
		})
		wait(t, b, 1, 9*time.Second)
		if n := f.countRequests("watch=true"); n != 2 || reports.Load() != 2 {
			t.Errorf("%d watches and %d reports in 9s, want 2 of each", n, reports.Load())
		}
	})
}

func TestCallEndsWhileTheTransportIgnoresItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeAPIServer()
		b := mustOpen(t, f.config(), nil)
		f.setIntercept(func(*http.Request) (*http.Response, error) { time.Sleep(time.Minute); return nil, nil })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		_, err := b.Acquire(ctx, newLease("k", "a"))
		if wantErrorIs(t, err, context.DeadlineExceeded); time.Since(began) != time.Second {
			t.Errorf("returned after %v, want 1s", time.Since(began))
		}
		wantErrorIs(t, b.Close(ctx), context.DeadlineExceeded)
		_, err = b.Inspect(t.Context(), "k")
		wantErrorIs(t, err, errClosed)
	})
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

func TestRequestContinuesAfterCancelButNotAfterDeadline(t *testing.T) {
	const patience = 10 * time.Millisecond
	for name, c := range map[string]struct {
		answerAfter, endsAfter time.Duration
		callErr                error
	}{
		"the answer is late":   {2 * patience, 2 * patience, context.Canceled},
		"the server is silent": {time.Hour, abandonedRequestTimeout, context.Canceled},
		"the deadline passes":  {2 * patience, patience, context.DeadlineExceeded},
	} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFakeAPIServer()
			b := mustOpen(t, f.config(), nil)
			ended := make(chan time.Time, 1)
			f.setIntercept(func(r *http.Request) (*http.Response, error) {
				sleep.For(r.Context(), c.answerAfter)
				ended <- time.Now()
				return nil, r.Context().Err()
			})
			began := time.Now()
			ctx, cancel := contextEndingWith(t.Context(), c.callErr, patience)
			defer cancel()
			_, err := b.Inspect(ctx, "k")
			wantErrorIs(t, err, c.callErr)
			if got := time.Since(began); got != patience {
				t.Errorf("the call returned after %v, want %v", got, patience)
			}
			if got := (<-ended).Sub(began); got != c.endsAfter {
				t.Errorf("the request ended after %v, want %v", got, c.endsAfter)
			}
		})
	}
}

// vanishingConn is a connection whose server can disappear without closing it.
type vanishingConn struct {
	net.Conn
	gone *atomic.Bool
}

func (c vanishingConn) Write(p []byte) (int, error) {
	if c.gone.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestSilentConnectionIsReplaced(t *testing.T) {
	f := newFakeAPIServer()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 {
			t.Errorf("the request uses %s, want HTTP/2", r.Proto)
		}
		response, _ := f.RoundTrip(r)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(response.StatusCode)
		_, _ = io.Copy(w, response.Body)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)

	var gone atomic.Bool
	var dials atomic.Int64
	c, err := newClient(&rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{Insecure: true},
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			if err == nil && dials.Add(1) == 1 {
				conn = vanishingConn{conn, &gone}
			}
			return conn, err
		}}, "locks", 100*time.Millisecond)
	wantErrorIs(t, err, nil)
	defer c.Close(t.Context())
	get := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		if _, _, err := sendRequest[metav1.Status](ctx, c, "k", c.leaseRequest("GET").Name("k")); !isMissing(err) {
			return err
		}
		return nil
	}
	wantErrorIs(t, get(time.Minute), nil)
	gone.Store(true)
	wantErrorIs(t, get(100*time.Millisecond), context.DeadlineExceeded)
	// If the machine has stalled, that request may not have been sent, so keep trying. client-go by
	// itself would need 45 s to replace the connection.
	for began := time.Now(); get(time.Second) != nil; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 30*time.Second {
			t.Fatal("the connection was not replaced")
		}
	}
}

// The client sends two requests. The first is answered just after the second was sent, and the
// second is never answered. The client must measure the time without replies from that one answer,
// and close the connection.
func TestSilenceCountsFromTheLastReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := newClient(newFakeAPIServer().config(), "locks", 5*time.Second)
		wantErrorIs(t, err, nil)
		defer c.Close(t.Context())
		conn, server := net.Pipe()
		c.conns.Track(conn)

		sent := c.noteRequest()
		time.Sleep(time.Millisecond)
		c.noteReply()
		time.Sleep(3 * time.Second)
		c.closeConnsIfSilent(sent)
		_ = server.SetReadDeadline(time.Now().Add(time.Second))
		_, err = server.Read(make([]byte, 1))
		wantErrorIs(t, err, io.EOF)
	})
}
