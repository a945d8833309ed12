package redis_test

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

var stormDuration = flag.Duration("storm", 2*time.Second, "how long TestStormOverTheHandoffQueue runs for each flavour")

// handoffStorm runs clients that contend for one key over a faulty network, and records their
// holds.
type handoffStorm struct {
	longestWait time.Duration // the longest time-out of a single wait

	mu           sync.Mutex
	holds        []stormHold
	waitedGrants int // the number of grants that Wait returned
}

// stormHold is a hold as its client saw it.
type stormHold struct {
	asked, granted, ended time.Time
	token                 backend.Token
}

// Whatever happens to requests, replies and notifications, tokens rise and no two holds overlap. A
// hold counts from when the client learns of it to the end of its validity.
func TestStormOverTheHandoffQueue(t *testing.T) {
	effort.Long(t, "storms")
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		t.Parallel()
		s := redistest.StartNew(t, f)
		st := handoffStorm{longestWait: 2 * time.Second}
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		defer all.Wait()
		defer cancel()
		for range 3 {
			p := redistest.NewProxy(t, s.Addr)
			b := newBackend(t, defaultClient(t, p.Addr, func(o *goredis.Options) {
				o.MaxRetries, o.ReadTimeout, o.DialTimeout = 1, 300*time.Millisecond, 300*time.Millisecond
			}))
			all.Go(func() { injectFaults(ctx, p) })
			for range 3 {
				all.Go(func() { st.runClient(ctx, b) })
			}
		}
		sleepUnlessDone(ctx, *stormDuration)
		eventually(t, "one who waited got the lock", func() bool { return st.waitedGrantCount() > 0 })
		cancel()
		all.Wait()
		st.checkHolds(t)
	})
}

// injectFaults injects faults into the network between one client and the server.
func injectFaults(ctx context.Context, p *redistest.Proxy) {
	for ctx.Err() == nil {
		lasts := rand.N(60 * time.Millisecond)
		switch rand.N(6) {
		case 0:
			p.Cut()
		case 1:
			p.BlackHole(true)
			lasts *= 8
		case 2:
			p.Delay(rand.N(100*time.Millisecond), rand.N(100*time.Millisecond))
		case 3:
			p.LoseReply(1, "eval")
		case 4:
			p.KeepReply(1, "eval")
		}
		sleepUnlessDone(ctx, lasts)
		p.BlackHole(false)
		p.Delay(0, 0)
		sleepUnlessDone(ctx, rand.N(500*time.Millisecond))
	}
}

func sleepUnlessDone(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// runClient takes the key again and again.
func (st *handoffStorm) runClient(ctx context.Context, b *redis.Backend) {
	const term = 250 * time.Millisecond
	for ctx.Err() == nil {
		h := stormHold{asked: time.Now()}
		want := newLease("k", term)
		waiting, cancel := context.WithTimeout(ctx, rand.N(st.longestWait))
		got, err := b.Acquire(waiting, want)
		if err != nil {
			want = newLease("k", term)
			if got, err = b.Wait(waiting, want); err == nil {
				st.countWaitedGrant()
			}
		}
		cancel()
		h.granted, h.token = time.Now(), got.Token
		if err == nil && got.Start.IsZero() {
			got.Start = want.Start
		}
		if err == nil && h.granted.Before(got.Until()) {
			// End three holds in four early. The others last until the term ends.
			if rand.N(4) > 0 {
				sleepUnlessDone(ctx, rand.N(term/8))
				h.ended = time.Now()
			}
			if h.ended.IsZero() || h.ended.After(got.Until()) {
				h.ended = got.Until()
			}
			st.recordHold(h)
			time.Sleep(time.Until(h.ended))
		}
		// Skip the release after one grant in eight, to simulate a client that has died.
		if err != nil || rand.N(8) > 0 {
			late, cancel := context.WithTimeout(context.WithoutCancel(ctx), rand.N(time.Second))
			_ = b.Release(late, want)
			cancel()
		}
	}
}

func (st *handoffStorm) recordHold(h stormHold) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.holds = append(st.holds, h)
}

func (st *handoffStorm) countWaitedGrant() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.waitedGrants++
}

func (st *handoffStorm) waitedGrantCount() int {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.waitedGrants
}

func (st *handoffStorm) checkHolds(t *testing.T) {
	t.Logf("%d holds, %d of them waited for", len(st.holds), st.waitedGrants)
	slices.SortFunc(st.holds, func(a, b stormHold) int { return a.granted.Compare(b.granted) })
	for i, b := range st.holds {
		for _, a := range st.holds[max(0, i-100):i] {
			switch {
			case b.granted.Before(a.ended):
				t.Errorf("token %d was held until %v after token %d was", a.token, a.ended.Sub(b.granted), b.token)
			case a.granted.Before(b.asked) && a.token >= b.token:
				t.Errorf("token %d, and later %d", a.token, b.token)
			}
		}
	}
}
