package suite

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// enumerator wraps the store's Page or Scan method. Its read passes records to visit in batches.
type enumerator struct {
	name string
	read func(prefix string, visit func(map[string]cas.Entry) error) error
}

func (t *storeTrial) enumerators() (all []enumerator) {
	if storeImplements[cas.Pager](t.mine) {
		all = append(all, enumerator{"Page", func(prefix string, visit func(map[string]cas.Entry) error) error {
			return t.readPages(cas.PageQuery{Prefix: prefix}, visit)
		}})
	}
	if s, ok := t.mine.(cas.Scanner); ok {
		all = append(all, enumerator{"Scan", func(prefix string, visit func(map[string]cas.Entry) error) error {
			var one sync.Mutex // in case Scan calls back concurrently (see store/scan-serial)
			return s.Scan(t.ctx, prefix, func(key string, e cas.Entry) error {
				one.Lock()
				defer one.Unlock()
				return visit(map[string]cas.Entry{key: e})
			})
		}})
	}
	return all
}

// readPages reads the pages of q through the two clients in turn.
func (t *storeTrial) readPages(q cas.PageQuery, visit func(map[string]cas.Entry) error) error {
	seen := make(map[string]bool)
	for n := 0; ; n++ {
		pager, ok := t.other.(cas.Pager)
		if n%2 == 0 || !ok {
			pager = t.mine.(cas.Pager)
		}
		page, err := pager.Page(t.ctx, q)
		if err == nil {
			err = visit(page.Entries)
		}
		switch {
		case err != nil, page.Next == "":
			return err
		case len(page.Next) > cas.MaxCursor:
			return fmt.Errorf("a cursor has %d bytes, more than cas.MaxCursor", len(page.Next))
		case seen[page.Next]:
			return fmt.Errorf("the cursor %.60q came twice", page.Next)
		}
		q.Cursor, seen[page.Next] = page.Next, true
	}
}

// collect returns the records with a prefix.
func (t *storeTrial) collect(e enumerator, prefix string) map[string]cas.Entry {
	t.Helper()
	found, err := t.tryCollect(e, prefix)
	if err != nil && !errors.Is(err, cas.ErrBadRecord) { // a shared store may have damaged records
		t.Fatalf("%s of the prefix %s: %v", e.name, t.keyLabel(prefix), err)
	}
	return found
}

// tryCollect returns the records with a prefix. For "", it returns only this case's records.
func (t *storeTrial) tryCollect(e enumerator, prefix string) (map[string]cas.Entry, error) {
	found := make(map[string]cas.Entry)
	_, err := t.retryOutage(func() error {
		return e.read(prefix, func(some map[string]cas.Entry) error {
			for key, entry := range some {
				if prefix != "" || strings.HasPrefix(key, t.key) {
					found[key] = entry
				}
			}
			return nil
		})
	})
	return found, err
}

func storeScanPrefix(t *storeTrial) {
	var keys []string
	for _, end := range []string{"", "a", "ab", "A", "b", "%", "_", ".", "*", "/", "/a", "ä", "\xff", "\xff\xff"} {
		keys = append(keys, t.key+end)
	}
	keys = append(keys, "a"+t.key)
	for _, key := range keys {
		t.mustCreate(key)
	}
	for _, e := range t.enumerators() {
		for _, prefix := range []string{"", t.key, t.key + "a", t.key + "%", t.key + "_", t.key + ".", t.key + "*", t.key + "/", t.key + "\xc3", t.key + "\xff"} {
			found := t.collect(e, prefix)
			for key := range found {
				if !strings.HasPrefix(key, prefix) {
					t.Fatalf("%s of the prefix %s returned %s", e.name, t.keyLabel(prefix), t.keyLabel(key))
				}
			}
			for _, key := range keys {
				if _, ok := found[key]; !ok && strings.HasPrefix(key, prefix) && strings.HasPrefix(key, t.key) {
					t.Fatalf("%s of the prefix %s left out %s", e.name, t.keyLabel(prefix), t.keyLabel(key))
				}
			}
		}
	}
}

func storeScanEntries(t *storeTrial) {
	long := t.newRecord(`,"retired":["` + strings.Repeat("x", cas.MaxRecord-200) + `"]`)
	want := map[string]cas.Entry{
		t.key + "a": t.mustPut(t.mine, t.key+"a", t.mustCreate(t.key+"a"), t.ownedRecord()),
		t.key + "b": t.mustPut(t.mine, t.key+"b", cas.Entry{}, long),
	}
	for _, e := range t.enumerators() {
		before, found, after := t.mustGet(t.mine, t.key), t.collect(e, t.key), t.mustGet(t.mine, t.key)
		for key := range want {
			got := found[key]
			if d := diffEntries(got, want[key]); d != "" {
				t.Fatalf("%s of %s: %s", e.name, t.keyLabel(key), d)
			}
			if got.Earliest.IsZero() != before.Earliest.IsZero() || got.Earliest.After(got.Latest) ||
				got.Latest.Before(before.Earliest) || got.Earliest.After(after.Latest) {
				t.Fatalf("%s of %s: a clock from %v to %v, between Gets with one from %v to %v", e.name, t.keyLabel(key), got.Earliest, got.Latest, before.Earliest, after.Latest)
			}
		}
	}
}

// scanFew creates some records and scans them.
func (t *storeTrial) scanFew(visit func(string, cas.Entry) error) error {
	t.Helper()
	for _, end := range "abcd" {
		t.mustCreate(t.key + string(end))
	}
	return t.mine.(cas.Scanner).Scan(t.ctx, t.key, visit)
}

func (t *storeTrial) wantScanSucceeded(err error) {
	t.Helper()
	if t.isOutage(err) {
		t.notChecked("the store was unavailable")
	}
	t.wantNil("Scan", err)
}

func storeScanSerial(t *storeTrial) {
	var running atomic.Int32
	t.wantScanSucceeded(t.scanFew(func(string, cas.Entry) error {
		defer running.Add(-1)
		if running.Add(1) > 1 {
			t.Errorf("visit was called while another call of it was running")
		}
		time.Sleep(briefWait)
		return nil
	}))
}

func storeScanStops(t *storeTrial) {
	var calls atomic.Int32
	stop := errors.New("the error of visit")
	err := t.scanFew(func(string, cas.Entry) error { calls.Add(1); return stop })
	if calls.Load() == 0 {
		t.wantScanSucceeded(err)
	}
	if calls.Load() != 1 || !errors.Is(err, stop) {
		t.provenFatalf("Scan with a visit that fails: %d calls of visit and %v, want one call and its error", calls.Load(), err)
	}
}

func storeScanReentrant(t *storeTrial) {
	blocked := errors.New("blocked")
	err := t.scanFew(func(key string, e cas.Entry) error {
		goroutine, answer := make(chan []byte, 1), make(chan error, 1)
		t.background.Go(func() {
			name, _, _ := bytes.Cut(stackDump(false), []byte("["))
			goroutine <- name
			_, err := t.swap(t.mine, key, e.Version, t.newRecord(""))
			answer <- err
		})
		if t.virtual && waitsForMutex(<-goroutine) || !stall.Eventually(wakeUpTimeout, func() bool { return len(answer) > 0 }) {
			return blocked
		}
		return <-answer
	})
	if errors.Is(err, blocked) {
		t.timingFatalf("a Swap that visit called did not return during the Scan, which must hold no lock or connection that others need")
	}
	t.wantScanSucceeded(err)
}

func stackDump(all bool) []byte {
	text := make([]byte, 1<<20)
	return text[:runtime.Stack(text, all)]
}

// waitsForMutex reports whether the goroutine with that stack header stays blocked on a mutex. Such
// a goroutine stops synctest's clock, so no time-out would end the case.
func waitsForMutex(goroutine []byte) bool {
	for seen := 0; seen < 100; runtime.Gosched() {
		_, rest, found := bytes.Cut(stackDump(true), append(goroutine, '['))
		state, _, _ := bytes.Cut(rest, []byte("]"))
		switch {
		case bytes.Contains(state, []byte("Mutex.")):
			seen++
		case !found || !bytes.HasPrefix(state, []byte("runn")):
			return false
		}
	}
	return true
}

func storeScanLimit(t *storeTrial) {
	t.mustCreate(t.key)
	pauseStore(t.trial)
	const limit = caseTimeout - wakeUpTimeout
	running, err := stillRunningAfter(limit, func() error {
		return t.mine.(cas.Scanner).Scan(t.ctx, t.key, func(string, cas.Entry) error { return nil })
	})
	if running {
		t.timingFatalf("Scan of a paused store did not return for %v", limit)
	}
	if err == nil {
		t.timingFatalf("Scan of a paused store: nil, want an error")
	}
}

func storePageOwned(t *storeTrial) {
	t.mustCreate(t.key + "a")
	want := t.mustPut(t.mine, t.key+"b", cas.Entry{}, t.ownedRecord())
	t.mustCreate(t.key + "c")
	found := t.collect(enumerator{"Page", func(prefix string, visit func(map[string]cas.Entry) error) error {
		return t.readPages(cas.PageQuery{Prefix: prefix, Owned: true}, visit)
	}}, t.key)
	if d := diffEntries(found[t.key+"b"], want); d != "" {
		t.Fatalf("Page with Owned, of a key that is held: %s", d)
	}
}

func storeScanAll(t *storeTrial) {
	e := t.enumerators()[0] // the one that the backend uses
	written := t.fill()
	left, removers := maps.Clone(written), t.removers(t.mine)
	_, err := t.retryOutage(func() error {
		return e.read(t.key, func(some map[string]cas.Entry) error {
			for key := range some {
				version, unread := left[key]
				if delete(left, key); unread && len(removers) > 0 && len(written)-len(left) <= 10 {
					_, _ = removers[0].remove(key, version) // tested by store/delete
				}
			}
			return nil
		})
	})
	if err != nil || len(left) > 0 {
		t.Fatalf("%s of %d records, of which the first were deleted if the store can: %d left out, and the error %v", e.name, len(written), len(left), err)
	}
	t.discard(written)
}

// loadWorkers is the number of goroutines that send the requests of a bulk operation.
const loadWorkers = 8

// fill creates more records than the usual page holds, and returns their versions.
func (t *storeTrial) fill() map[string]string {
	t.Helper()
	const records, limit = 1010, 5 * time.Second
	var made [loadWorkers]map[string]string
	var errs [loadWorkers]error
	end := time.Now().Add(limit)
	t.runConcurrently(loadWorkers, func(w int, s cas.Store) {
		made[w] = make(map[string]string)
		for i := w; i < records && errs[w] == nil && (t.virtual || time.Now().Before(end)); i += loadWorkers {
			key := fmt.Sprintf("%s%04d", t.key, i)
			made[w][key], errs[w] = t.swap(s, key, "", t.newRecord(""))
		}
	})
	for w := range loadWorkers {
		if errs[w] != nil {
			t.Fatalf("Swap of a new key: %v, want the new version", errs[w])
		}
		maps.Copy(made[0], made[w])
	}
	if len(made[0]) < records {
		t.Logf("the store took only %d records in %v, so a larger page limit would go unnoticed", len(made[0]), limit)
	}
	return made[0]
}

// discard deletes records if the store can, since they would slow down the scans of later cases.
func (t *storeTrial) discard(versions map[string]string) {
	if d, ok := t.mine.(cas.BatchDeleter); ok {
		_, _ = d.DeleteBatch(t.ctx, versions)
	} else if d, ok := t.mine.(cas.Deleter); ok {
		keys := slices.Collect(maps.Keys(versions))
		t.runConcurrently(loadWorkers, func(w int, _ cas.Store) {
			for i := w; i < len(keys); i += loadWorkers {
				_ = d.Delete(t.ctx, keys[i], versions[keys[i]])
			}
		})
	}
}
