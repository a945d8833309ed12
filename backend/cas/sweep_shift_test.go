package cas_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
)

// pagedLink is a Pager and a BatchDeleter, and neither a Scanner nor a Deleter.
type pagedLink struct{ *link }

func (l pagedLink) Page(ctx context.Context, q cas.PageQuery) (cas.Page, error) {
	return sendRequest(ctx, l.link, "scan", q.Cursor, func(s *fakeServer) (cas.Page, error) {
		page := cas.Page{Entries: map[string]cas.Entry{}}
		for _, key := range slices.Sorted(maps.Keys(s.records)) {
			if len(page.Entries) == 10 {
				page.Next = key
				break
			}
			if key >= q.Cursor && strings.HasPrefix(key, q.Prefix) && (!q.Owned || strings.Contains(string(s.records[key].Data), `"owner"`)) {
				page.Entries[key] = s.entry(key)
			}
		}
		return page, nil
	})
}

func (l pagedLink) DeleteBatch(ctx context.Context, versions map[string]string) (int, error) {
	return sendRequest(ctx, l.link, "delete", "", func(s *fakeServer) (deleted int, _ error) {
		for key, version := range versions {
			if s.matches("delete", key, version) {
				delete(s.records, key)
				deleted++
			}
		}
		return deleted, nil
	})
}

func newPagedClient(t *testing.T, s *fakeServer, o *cas.Options) *client {
	l := &link{server: s}
	b, err := cas.New(pagedLink{l}, o)
	wantErrorIs(t, "New", err, nil)
	t.Cleanup(func() { wantErrorIs(t, "Close", b.Close(context.Background()), nil) })
	return &client{b, l}
}

// addRecords adds n records that were last used at the given time.
func (s *fakeServer) addRecords(prefix string, n int, used time.Time) {
	s.withLock(func() {
		for i := range n {
			s.put(fmt.Sprintf("%s%05d", prefix, i), fmt.Appendf(nil, `{"format":1,"nonce":"N","token":%d}`, used.UnixMicro()))
		}
	})
}

// countWithPrefix counts the records whose keys have a prefix.
func (s *fakeServer) countWithPrefix(prefix string) (n int) {
	s.withLock(func() {
		for key := range s.records {
			if strings.HasPrefix(key, prefix) {
				n++
			}
		}
	})
	return n
}

// routeWithLatency returns a route on which each request takes roundTrip.
func routeWithLatency(roundTrip time.Duration) func(context.Context, request) error {
	return func(ctx context.Context, r request) error {
		if sleep.For(ctx, roundTrip/2) {
			r.apply()
			sleep.For(ctx, roundTrip/2)
		}
		return ctx.Err()
	}
}

// serverWithSweepDue returns a server on which a sweep is due, with n unused records whose keys
// begin with "old".
func serverWithSweepDue(t *testing.T, n int) *fakeServer {
	s := newCheckedClient(t, newFakeServer(fineClockResolution)).server
	s.addRecords("old", n, time.Now())
	time.Sleep(time.Hour)
	return s
}

func TestSweepKeepsUpDespiteHighLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c := newClient(t, s, true, &cas.Options{Retain: time.Minute})
		c.setRoute(routeWithLatency(time.Second))
		// Add 40 records a second, which is five times as fast as a sweep deletes at its start.
		const perRound = 200
		for round := range 80 {
			next := time.After(5 * time.Second)
			s.addRecords(fmt.Sprint("name ", round, " "), perRound, time.Now())
			mustAcquire(t, c, newLease("k", "a", time.Minute))
			if n := s.countWithPrefix("name"); n > 3*12*perRound {
				t.Fatalf("%d records after %d s, more than three times Retain has made", n, 5*round)
			}
			<-next
		}
	})
}

func TestSweepDoesNotCrowdOutLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWithSweepDue(t, 3000)
		c := newClient(t, s, true, &cas.Options{Retain: time.Minute})
		connection := make(chan struct{}, 1)
		c.setRoute(func(ctx context.Context, r request) error {
			connection <- struct{}{}
			defer func() { <-connection }()
			return routeWithLatency(10*time.Millisecond)(ctx, r)
		})
		held := mustAcquire(t, c, newLease("k", "a", time.Minute))
		for began := time.Now(); s.countWithPrefix("old") > 0; time.Sleep(time.Second) {
			asked := time.Now()
			wantErrorIs(t, "Renew", c.Renew(t.Context(), held), nil)
			if took := time.Since(asked); took > time.Second || time.Since(began) > time.Minute {
				t.Fatalf("a Renew took %v, %v into the sweep", took, time.Since(began))
			}
		}
	})
}

func TestShortLivedProcessesCompleteASweepTogether(t *testing.T) {
	for _, ending := range []string{"Close", "exit"} {
		runInBubble(t, ending, func(t *testing.T) {
			s := serverWithSweepDue(t, 200)
			// Add so many records in use that no single process lives long enough to scan past
			// them.
			s.addRecords("busy", 400, time.Now().Add(time.Hour))
			var scans atomic.Int64
			job := func() {
				var exited atomic.Bool
				c := newPagedClient(t, s, nil)
				c.setRoute(func(ctx context.Context, r request) error {
					if exited.Load() {
						return errDown
					}
					if r.op == "scan" {
						scans.Add(1)
					}
					return routeWithLatency(50*time.Millisecond)(ctx, r)
				})
				lockAndRelease(t, c, "k")
				if ending == "exit" {
					time.Sleep(500 * time.Millisecond)
					exited.Store(true)
				}
				began := time.Now()
				wantErrorIs(t, "Close", c.Close(t.Context()), nil)
				if took := time.Since(began); took > time.Second {
					t.Errorf("Close took %v", took)
				}
			}
			for range map[string]int{"Close": 8, "exit": 90}[ending] {
				job()
			}
			if n := s.countWithPrefix("old"); n > 0 {
				t.Errorf("%d unused records are left", n)
			}
			scans.Store(0)
			if job(); scans.Load() > 0 {
				t.Error("a job has scanned after the pass")
			}
		})
	}
}

func TestShortLivedProcessesIncreaseSweepConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWithSweepDue(t, 1000)
		for range 8 { // each job has time for one round
			c := newClient(t, s, true, nil)
			c.setRoute(routeWithLatency(200 * time.Millisecond))
			lockAndRelease(t, c, "k")
			wantErrorIs(t, "Close", c.Close(t.Context()), nil)
			time.Sleep(5 * time.Second)
		}
		if n := s.countWithPrefix("old"); n > 0 {
			t.Errorf("%d unused records are left", n)
		}
	})
}

func TestOneClientSweepsAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWithSweepDue(t, 300)
		var scanners sync.Map
		var wg sync.WaitGroup
		for i := range 3 {
			c := newPagedClient(t, s, nil)
			c.setRoute(func(ctx context.Context, r request) error {
				if r.op == "scan" {
					scanners.Store(i, true)
					time.Sleep(time.Second)
				}
				return routeWithLatency(10*time.Millisecond)(ctx, r)
			})
			wg.Go(func() {
				for range 40 {
					wantErrorIs(t, "Release", c.Release(t.Context(), mustAcquire(t, c, newLease(fmt.Sprint(i), "a", time.Second))), nil)
					time.Sleep(time.Second)
				}
			})
		}
		wg.Wait()
		n := 0
		for range scanners.Range {
			n++
		}
		if left := s.countWithPrefix("old"); n != 1 || left > 0 {
			t.Errorf("%d clients have left %d unused records, want 1 and 0", n, left)
		}
	})
}

func TestSweepIgnoresAStoredPeriodWithoutAPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWithSweepDue(t, 20)
		s.put(cas.ControlKey, fmt.Appendf(nil, `{"format":1,"nonce":"N","token":1,"sweep":{"stamp":"J4TLQ6YVA2GFXE7B","length_ms":600000,"ends_us":%d}}`,
			time.Now().Add(10*time.Minute).UnixMicro()))
		if lockAndRelease(t, newCheckedClient(t, s), "k"); s.countWithPrefix("old") > 0 {
			t.Error("the unused records are left")
		}
	})
}

func TestShortJobsSweepAfterTheClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		s.clockOffset = 365 * 24 * time.Hour
		newCheckedClient(t, s)
		s.clockOffset = 0
		s.addRecords("old", 20, time.Now())
		time.Sleep(time.Hour)
		if lockAndRelease(t, newPagedClient(t, s, nil), "k"); s.countWithPrefix("old") > 0 {
			t.Error("the unused records are left")
		}
	})
}

func TestSweepResumesEarlyOnlyAfterATemporaryError(t *testing.T) {
	forbidden := errors.New("forbidden")
	for name, test := range map[string]struct {
		err     error
		reports int // the most reports allowed in the first five minutes
		resumes bool
	}{
		"unavailable": {err: errDown, reports: 12, resumes: true},
		"lasting":     {err: forbidden, reports: 1, resumes: false},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s, reports := serverWithSweepDue(t, 20), 0
			c := newPagedClient(t, s, &cas.Options{Report: func(err error) { reports++; wantErrorIs(t, "Report", err, test.err) }})
			restore := c.reroute(func(_ context.Context, r request) error {
				if r.op == "scan" {
					return test.err
				}
				r.apply()
				return nil
			})
			work := func(d time.Duration) {
				for range d / time.Second {
					lockAndRelease(t, c, "k")
					time.Sleep(time.Second)
				}
			}
			if work(5 * time.Minute); reports == 0 || reports > test.reports {
				t.Errorf("%d reports, want 1 to %d", reports, test.reports)
			}
			restore()
			if work(4 * time.Minute); (s.countWithPrefix("old") == 0) != test.resumes {
				t.Errorf("%d unused records before the next pass", s.countWithPrefix("old"))
			}
			if work(2 * time.Minute); s.countWithPrefix("old") > 0 {
				t.Error("the next pass has left unused records")
			}
		})
	}
}

func TestSweepGivesUpACursorThatStaysUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWithSweepDue(t, 30)
		c := newPagedClient(t, s, nil)
		var stale string // the cursor for which scans fail; cleared when a scan starts over
		scans := 0
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "scan" {
				if scans++; scans == 2 {
					stale = r.key
				}
				if r.key == "" {
					stale = ""
				} else if r.key == stale {
					return errDown
				}
				time.Sleep(time.Second)
			}
			r.apply()
			return nil
		})
		s.addRecords("busy", 10, time.Now().Add(24*time.Hour))
		for range 60 {
			lockAndRelease(t, c, "k")
			time.Sleep(time.Minute)
		}
		if n := s.countWithPrefix("old"); n > 0 {
			t.Errorf("%d unused records are left", n)
		}
	})
}

func TestSweepSkipsARecordThatCannotBeDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, protected := serverWithSweepDue(t, 200), errors.New("a policy protects the record")
		var reported error
		c := newClient(t, s, true, &cas.Options{Report: func(err error) { reported = err }})
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "delete" && r.key == "old00100" {
				return protected
			}
			r.apply()
			return nil
		})
		lockAndRelease(t, c, "k")
		if wantErrorIs(t, "Report", reported, protected); s.countWithPrefix("old") != 1 {
			t.Errorf("%d unused records are left, want 1", s.countWithPrefix("old"))
		}
	})
}

func TestNoSweepWithAnUnconditionalDeleteBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWithSweepDue(t, 20)
		s.acceptsWrongVersion = func(op, _, _ string) bool { return op == "delete" }
		var reported error
		lockAndRelease(t, newPagedClient(t, s, &cas.Options{Report: func(err error) { reported = err }}), "k")
		if wantErrorIs(t, "Report", reported, cas.ErrUnsafe); s.countWithPrefix("old") != 20 {
			t.Error("records were removed")
		}
	})
}

func TestListAsksOnlyForOwnedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPagedClient(t, newFakeServer(fineClockResolution), nil)
		c.server.addRecords("old", 200, time.Now())
		for i := range 15 {
			mustAcquire(t, c, newLease(fmt.Sprint("held ", i), "a", time.Minute))
		}
		pages := 0
		c.setRoute(func(_ context.Context, r request) error {
			if r.apply(); r.op == "scan" {
				pages++
			}
			return nil
		})
		if all, err := c.List(t.Context(), ""); err != nil || len(all) != 15 || pages != 2 {
			t.Errorf("got %d locks in %d pages and %v, want 15 in 2", len(all), pages, err)
		}
	})
}
