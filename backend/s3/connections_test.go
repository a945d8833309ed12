package s3_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return new(net.TCPAddr) }

// distantClient reaches a new fakeBucket through net/http, in virtual time.
func distantClient(t *testing.T, dialTime, roundTrip time.Duration) *awss3.Client {
	f := newFakeBucket()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		resp := f.serve(r)
		time.Sleep(roundTrip)
		w.Header().Set("ETag", resp.Header.Get("ETag"))
		w.WriteHeader(resp.StatusCode)
		_, _ = io.Copy(w, resp.Body)
	})}
	listener := make(pipeListener)
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		time.Sleep(dialTime)
		near, far := net.Pipe()
		listener <- far
		return near, nil
	}}
	return awss3.New(awss3.Options{
		Region: "r", BaseEndpoint: aws.String("http://bucket.invalid"), UsePathStyle: true,
		HTTPClient: &http.Client{Transport: transport}, Credentials: aws.AnonymousCredentials{},
	})
}

func TestConnectionThatACallCouldNotWaitForServesTheNext(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	for name, c := range map[string]struct{ dialTime, deadline time.Duration }{
		"the deadline passes in the dial":   {dialTime: 400 * time.Millisecond, deadline: 350 * time.Millisecond},
		"the deadline passes in the read":   {dialTime: 300 * time.Millisecond, deadline: 350 * time.Millisecond},
		"the deadline passes in the write":  {dialTime: 200 * time.Millisecond, deadline: 350 * time.Millisecond},
		"the dial takes more than a second": {dialTime: 1200 * time.Millisecond, deadline: 1250 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := distantClient(t, c.dialTime, roundTrip)
				b, err := s3.New(client, "locks", nil)
				wantErrorIs(t, err, nil)
				defer b.Close(t.Context())
				wantErrorIs(t, tryAcquire(t, b, "first", "a"), nil)
				client.Options().HTTPClient.(*http.Client).CloseIdleConnections()

				for i, want := range []error{context.DeadlineExceeded, nil, nil} {
					ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
					_, err := b.Acquire(ctx, newLease(fmt.Sprint("k", i), "a"))
					cancel()
					wantErrorIs(t, err, want)
					time.Sleep(2 * time.Second)
				}
			})
		})
	}
}

// The deadline suffices only on an open connection, and the load needs about nine of them.
func TestColdPoolFillsUnderShortDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 30*time.Millisecond + time.Microsecond // no reply arrives just as a call begins
		client := distantClient(t, 3*roundTrip, roundTrip)
		transport := client.Options().HTTPClient.(*http.Client).Transport.(*http.Transport)
		transport.MaxIdleConnsPerHost = 10 // the SDK's default
		b, err := s3.New(client, "locks", nil)
		wantErrorIs(t, err, nil)
		defer time.Sleep(time.Second) // let the last dials end
		defer b.Close(t.Context())
		s, err := mutex.NewSession(b, nil)
		wantErrorIs(t, err, nil)
		defer s.Close(t.Context())
		wantErrorIs(t, tryAcquire(t, b, "first", "a"), nil)
		transport.CloseIdleConnections()

		const calls = 200
		if got, want := countGrants(t, s, calls, 10*time.Millisecond, 100*time.Millisecond), calls*4/5; got < want {
			t.Errorf("%d of %d calls got their locks, want %d at least", got, calls, want)
		}
	})
}

// On a busy store, requests that nobody awaits would make the next callers late too.
func TestFewRequestsOutlastTheirDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		b := f.mustOpen(t, nil)
		var running atomic.Int32
		f.hook = func(r *http.Request, _ func() *http.Response) (*http.Response, error) {
			running.Add(1)
			defer running.Add(-1)
			sleep.For(r.Context(), time.Hour)
			return nil, r.Context().Err()
		}
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			var callers sync.WaitGroup
			for i := range 50 {
				callers.Go(func() { _, _ = b.Inspect(ctx, fmt.Sprint("k", i)) })
			}
			callers.Wait()
			cancel()
			synctest.Wait()
			if got := running.Load(); got != 2 {
				t.Errorf("got %d requests after the deadline, want 2", got)
			}
			time.Sleep(time.Second)
		}
	})
}

// The store serves one request at a time, and drops a queued request whose client hangs up. The
// calls need more requests than it can serve, so the oldest request is always about to be overdue.
func TestBusyStoreStillServesCallersThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const serviceTime = 10 * time.Millisecond
		f := newFakeBucket()
		b := f.mustOpen(t, nil)
		defer b.Close(t.Context())
		busy := make(chan struct{}, 1)
		f.hook = func(r *http.Request, serve func() *http.Response) (*http.Response, error) {
			select {
			case busy <- struct{}{}:
			case <-r.Context().Done():
				return nil, r.Context().Err()
			}
			defer func() { <-busy }()
			time.Sleep(serviceTime)
			return serve(), nil
		}
		s, err := mutex.NewSession(b, &mutex.Options{TTL: 2 * time.Second, MaxInFlight: 5})
		wantErrorIs(t, err, nil)
		defer s.Close(t.Context())

		const calls = 1000
		if got, want := countGrants(t, s, calls, 2*serviceTime, 10*serviceTime), calls/25; got < want {
			t.Errorf("%d of %d calls got their locks, want %d at least", got, calls, want)
		}
	})
}

// countGrants starts a call for a free key in each interval, and returns how many got their locks.
func countGrants(t *testing.T, s *mutex.Session, calls int, interval, timeout time.Duration) int {
	var granted atomic.Int32
	var callers sync.WaitGroup
	for i := range calls {
		callers.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_ = s.Mutex(fmt.Sprint("k", i)).Do(ctx, func(context.Context) error {
				granted.Add(1)
				return nil
			})
		})
		time.Sleep(interval)
	}
	callers.Wait()
	return int(granted.Load())
}
