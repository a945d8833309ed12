package lease

import (
	"testing"
	"testing/synctest"
	"time"
)

// A yield takes no time in a bubble, so the test supplies the results of the checks.
func TestExpiryNamesWaitingGoroutinesOnlyAfterASlowYieldLateInItsTerm(t *testing.T) {
	const (
		runnable = 64
		start    = time.Hour // of the term
		late     = start + ttl*3/4
		end      = start + ttl
	)
	sample := func(began, ended time.Duration) *busySample { return &busySample{runnable, began, ended} }
	for name, c := range map[string]struct {
		yielding, finished *busySample
		want               bool
	}{
		"no check":                           {},
		"a yield has just begun":             {yielding: sample(end-ms, 0)},
		"a yield is slow":                    {yielding: sample(end-busyYield, 0), want: true},
		"a yield outlasts the term":          {yielding: sample(start-ttl, 0), want: true},
		"a yield was quick":                  {finished: sample(late, late+ms)},
		"a yield was slow":                   {finished: sample(late, late+busyYield), want: true},
		"a yield was slow, and another one":  {finished: sample(late, late+busyYield), yielding: sample(end-ms, 0), want: true},
		"a yield was slow early in the term": {finished: sample(start, start+ttl/3)},
		"a yield was slow before the term":   {finished: sample(start-ttl, start-ms)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, Policy{})
				time.Sleep(start)
				m := r.mustGrant("later")
				r.pool.busy.yielding.Store(c.yielding)
				r.pool.busy.finished.Store(c.finished)
				time.Sleep(ttl)
				m.mu.Lock()
				defer m.mu.Unlock()
				if got := m.expiryCause(m.elapsed()); (got != nil) != c.want {
					t.Errorf("got %v, want the waiting goroutines: %v", got, c.want)
				}
			})
		})
	}
}
