package client_test

import (
	"context"
	"errors"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/lazy"
)

// latencyHook stands in for a server. It sends nothing, and answers the nth pipeline after
// latency(n).
type latencyHook struct {
	latency func(n int32) time.Duration
	sent    atomic.Int32
}

func (*latencyHook) DialHook(next goredis.DialHook) goredis.DialHook          { return next }
func (*latencyHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (d *latencyHook) ProcessPipelineHook(goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(context.Context, []goredis.Cmder) error {
		time.Sleep(d.latency(d.sent.Add(1)))
		return nil
	}
}

// measureBurstLatencies makes n calls at one instant, one after the other, and returns how long
// each took.
func measureBurstLatencies(t *testing.T, n int, takes func(n int32) time.Duration) []time.Duration {
	redis := goredis.NewClient(&goredis.Options{
		Dialer: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no server") },
	})
	defer redis.Close()
	redis.AddHook(&latencyHook{latency: takes})
	c, took, began := client.New(redis), make([]time.Duration, n), time.Now()
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			if err := incr(t, c, t.Context(), "k"); err != nil {
				t.Error(err)
			}
			took[i] = time.Since(began)
		})
		synctest.Wait()
	}
	all.Wait()
	return took
}

const roundTrip = 30 * time.Millisecond

// A session renews up to 256 holds at once. A burst of up to that size must finish within two round
// trips.
func TestBurstTakesTwoRoundTrips(t *testing.T) {
	for n := 2; n <= 256; n++ {
		synctest.Test(t, func(t *testing.T) {
			took := measureBurstLatencies(t, n, func(int32) time.Duration { return roundTrip })
			if got := slices.Max(took); got > 2*roundTrip {
				t.Errorf("%d calls took %v, want %v at most", n, got, 2*roundTrip)
			}
		})
	}
}

func TestCallsGoOnWhileAllPipelinesInFlightAreDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took := measureBurstLatencies(t, 100, func(n int32) time.Duration {
			if n <= 5 { // the four usual senders and the first spare
				return time.Minute
			}
			return roundTrip
		})
		if got := took[len(took)-1]; got > time.Second {
			t.Errorf("the last call took %v, want less than a second", got)
		}
	})
}

func TestCallsGoOnAfterAFlushAlthoughTheSpareSendersAreStuckToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took := measureBurstLatencies(t, 100, func(n int32) time.Duration {
			if n <= 7 { // the four usual senders, both spares and the first of the reserve
				return time.Minute
			}
			return roundTrip
		})
		if got := took[len(took)-1]; got < 750*time.Millisecond || got > 2*time.Second {
			t.Errorf("the last call took %v, want it answered soon after the flush at 750ms", got)
		}
	})
}

func TestRequestIsSentAtOnceWhileThereIsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := measureBurstLatencies(t, 5, func(int32) time.Duration { return roundTrip })
		want := []time.Duration{roundTrip, roundTrip, roundTrip, roundTrip, 2 * roundTrip}
		if !slices.Equal(got, want) {
			t.Errorf("the calls took %v, want %v", got, want)
		}
	})
}

// In a busy process, a time-out can pass before the caller or the sender next gets a processor. A
// time-out that is over before the caller starts to watch it forces the same order of events.
func TestTimeOutThatPassedUnwatchedYieldsToTheReply(t *testing.T) {
	const timeout, late = time.Millisecond, 5 * time.Millisecond
	for name, tc := range map[string]struct {
		callsAhead int32
		latency    time.Duration
		want       error
	}{
		"the caller is late":   {0, late, nil},
		"the sender is late":   {4, 0, nil}, // four calls occupy all senders
		"the server is silent": {0, time.Minute, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				redis := goredis.NewClient(&goredis.Options{
					Dialer: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no server") },
				})
				defer redis.Close()
				server := &latencyHook{latency: func(n int32) time.Duration {
					if n <= tc.callsAhead {
						return late
					}
					return tc.latency
				}}
				redis.AddHook(server)
				c := client.New(redis)
				for range tc.callsAhead {
					go func() { _ = incr(t, c, t.Context(), "k") }()
					synctest.Wait()
				}

				ctx := lazy.WithDeadline(t.Context(), time.Now().Add(timeout))
				defer ctx.Cancel(nil)
				if err := incr(t, c, ctx, "k"); !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}
				if got := server.sent.Load(); got != tc.callsAhead+1 {
					t.Errorf("%d pipelines were sent, want %d", got, tc.callsAhead+1)
				}
				time.Sleep(tc.latency) // let the sender end
			})
		})
	}
}

// In a busy process, a yield lasts until all other goroutines have had their turn.
func TestLoneRequestIsSentBeforeOtherGoroutinesRun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var turns, turnsAtSending atomic.Int64
	redis := goredis.NewClient(&goredis.Options{
		Dialer: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no server") },
	})
	defer redis.Close()
	redis.AddHook(&latencyHook{latency: func(int32) time.Duration {
		turnsAtSending.Store(turns.Load())
		return 0
	}})
	c := client.New(redis)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		for ctx.Err() == nil {
			turns.Add(1)
			runtime.Gosched()
		}
	}()

	// Go's scheduler now and then prefers a goroutine that has yielded, so most requests suffice.
	const requests = 200
	delayed := 0
	for range requests {
		before := turns.Load()
		if err := incr(t, c, ctx, "k"); err != nil {
			t.Fatal(err)
		}
		if turnsAtSending.Load() != before {
			delayed++
		}
	}
	if delayed > requests/2 {
		t.Errorf("another goroutine ran before %d of %d requests were sent, want few", delayed, requests)
	}
}
