package suite

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// writesToWrap16Bits is enough writes to make a 16-bit version repeat.
const writesToWrap16Bits = 1<<16 + 100

// longChurnTime is the time limit for the extra writes that try to wrap a 16-bit version.
const longChurnTime = 2 * churnTimeLimit

func storeManyWrites(t *storeTrial) {
	r := newBusyRecord(t, newLoad(t.trial, largeLoadSize, churnTimeLimit), t.key)
	began := time.Now()
	r.churn()
	took := max(time.Since(began), t.h.watchdog.elapsed())
	if fastEnough := took*writesToWrap16Bits/largeLoadSize < longChurnTime; fastEnough && r.confirmed() == largeLoadSize {
		r.load = newLoad(t.trial, writesToWrap16Bits-largeLoadSize, longChurnTime)
		// Allow the full longChurnTime in real time: the version wraps only if all writes finish.
		r.load.outOfTime = t.realTimeLimit(bubbleTimeDivisor * longChurnTime)
		r.churn()
	}
	t.seen.Size.Writes = r.confirmed() + 1
}

// churn writes the record in each round of its load, and reads it now and then.
func (r *busyRecord) churn() {
	t, l := r.t, r.load
	for round, ok := l.next(); ok; round, ok = l.next() {
		r.write([]cas.Store{t.mine, t.other}[round/8%2])
		if round%50 == 0 {
			r.get(t.other)
			r.swapStale(t.other)
		}
	}
	r.get(t.other)
	l.finish()
}

func storeBusyGet(t *storeTrial) {
	l := newLoad(t.trial, busyRounds, busyTimeLimit)
	a, b := newBusyRecord(t, l, t.key+"a"), newBusyRecord(t, l, t.key+"b") // they may share a file
	// Overlap the Gets of one client: a later Get must not reuse the result of a Get in flight.
	staggered := func(s cas.Store) func() {
		return func() {
			pauseBriefly()
			a.get(s)
		}
	}
	l.overlap(
		func(round int) {
			if t.virtual && round%4 == 0 { // keep the writes from all happening during one read
				pauseBriefly()
			}
			a.write(t.mine)
		},
		func() { b.write(t.other) },
		staggered(t.mine), staggered(t.mine), staggered(t.other), staggered(t.other),
		func() { a.get(t.mine); b.get(t.mine) },
		func() { a.get(t.other); b.get(t.other) },
		func() { a.swapStale(t.other) },
	)
	l.finish()
	t.seen.Size.Reads = int(a.reads.Load() + b.reads.Load())
}

// pauseBriefly sleeps for a short random time, so that goroutines don't run in lockstep.
func pauseBriefly() { time.Sleep(rand.N(time.Millisecond)) }

func storeBusyScan(t *storeTrial) {
	l := newLoad(t.trial, busyRounds, busyTimeLimit)
	a, b := newBusyRecord(t, l, t.key+"a"), newBusyRecord(t, l, t.key+"b")
	var readers []func()
	for _, e := range t.enumerators() {
		readers = append(readers, func() {
			found, err := t.tryCollect(e, t.key)
			if l.stopIfOverloaded(err) {
				return
			}
			if err != nil || len(found) > 2 {
				t.Fatalf("%s of two records that others were replacing: %d records and the error %v", e.name, len(found), err)
			}
			a.judge(e.name, found[a.key], 0) // the contract does not promise the newest record here
			b.judge(e.name, found[b.key], 0)
		})
	}
	l.overlap(func(int) { a.write(t.mine) }, append(readers, func() { b.write(t.other) })...)
	l.finish()
	t.seen.Size.Reads = int(a.reads.Load() + b.reads.Load())
}

// busyRecord is a record that one goroutine keeps replacing, while others may read it.
type busyRecord struct {
	t     *storeTrial
	load  *loadLoop
	key   string
	reads atomic.Int64

	mu             sync.Mutex
	writes         []cas.Entry    // oldest first; a write that is in flight has no Version yet
	writeByData    map[string]int // indexes into writes
	writeByVersion map[string]int // only the versions that Swap or a read has shown
	newest         int            // the latest write that was confirmed, or that a Get has returned
}

func newBusyRecord(t *storeTrial, l *loadLoop, key string) *busyRecord {
	first := t.mustCreate(key)
	return &busyRecord{
		t: t, load: l, key: key,
		writes:         []cas.Entry{first},
		writeByData:    map[string]int{string(first.Data): 0},
		writeByVersion: map[string]int{first.Version: 0},
	}
}

// confirmed returns the index of the latest confirmed write. No later Get may return an older one.
func (r *busyRecord) confirmed() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newest
}

// write replaces the record with new data of a different length.
func (r *busyRecord) write(s cas.Store) {
	t := r.t
	t.Helper()
	r.mu.Lock()
	n := len(r.writes)
	last := r.writes[n-1]
	data := t.newRecord(fmt.Sprintf(`,"retired":["%s"]`, strings.Repeat("x", n%7*30)))
	r.writes = append(r.writes, cas.Entry{Data: data})
	r.writeByData[string(data)] = n
	r.mu.Unlock()

	var next string
	var err error
	// Retry on ErrConflict: a store may refuse a valid Swap that races with a stale Swap.
	stall.Eventually(promptCallLimit, func() bool {
		next, err = t.swap(s, r.key, last.Version, data)
		return !errors.Is(err, cas.ErrConflict) || !r.get(s)
	})
	t.loadCalls.Add(1)
	if r.load.stopIfOverloaded(err) || err != nil && r.load.overloadErr.Load() != nil {
		return
	}
	if err != nil || next == "" {
		t.Fatalf("write %d of %s, with the version that the last one returned: %q and %v, want the new version", n+1, t.keyLabel(r.key), next, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writes[n].Version = next
	r.newest = n
	r.checkVersion("Swap", n, next)
}

// swapStale sends a Swap with an outdated version. No read may ever return that Swap's data.
func (r *busyRecord) swapStale(s cas.Store) {
	t := r.t
	t.Helper()
	r.mu.Lock()
	old := r.newest / 2
	stale, outOfDate := r.writes[old].Version, old < r.newest
	r.mu.Unlock()
	if !outOfDate {
		return
	}
	_, err := s.Swap(t.ctx, r.key, stale, t.newRecord(""))
	if !errors.Is(err, cas.ErrConflict) && !r.load.stopIfOverloaded(err) {
		t.failNow(proofIfAnswered(err), "Swap of %s with the version of write %d, which a later write has replaced: %v, want cas.ErrConflict", t.keyLabel(r.key), old+1, err)
	}
}

// get reads the record and judges it. It returns false if the store is overloaded.
func (r *busyRecord) get(s cas.Store) bool {
	t := r.t
	t.Helper()
	least := r.confirmed()
	e, err := s.Get(t.ctx, r.key)
	if r.load.stopIfOverloaded(err) {
		return false
	}
	if err != nil {
		t.Fatalf("Get of %s, which others keep replacing: %v, want no error", t.keyLabel(r.key), err)
	}
	n := r.judge("Get", e, least)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.newest = max(r.newest, n)
	return true
}

// judge checks that e, the result of a read, matches one complete write with an index >= least. It
// returns the index of that write.
func (r *busyRecord) judge(method string, e cas.Entry, least int) int {
	t := r.t
	t.Helper()
	t.loadCalls.Add(1)
	r.reads.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	const atomically = "A store has to replace a record in one step: write a new file and rename it, or use one statement or transaction"
	n, written := r.writeByData[string(e.Data)]
	switch {
	case e.Version == "":
		t.Fatalf("%s of %s after write %d: no record, although nobody has deleted it. %s", method, t.keyLabel(r.key), r.newest+1, atomically)
	case !written:
		t.Fatalf("%s of %s after write %d: %d bytes that no successful Swap has written, ending with %q. %s",
			method, t.keyLabel(r.key), r.newest+1, len(e.Data), e.Data[max(len(e.Data)-20, 0):], atomically)
	case n < least:
		t.provenFatalf("%s of %s: write %d, although write %d was confirmed or read before the call", method, t.keyLabel(r.key), n+1, least+1)
	}
	r.checkVersion(method, n, e.Version)
	return n
}

// checkVersion checks that a write has one version, and that no other write has that version. r.mu
// is held.
func (r *busyRecord) checkVersion(method string, n int, version string) {
	t := r.t
	t.Helper()
	if other, ok := r.writeByVersion[version]; ok && other != n {
		t.provenFatalf("%s of %s: write %d has the version %.200q, which write %d had too. "+
			"Check that versions never repeat, and that a record and its version are read and written in one step",
			method, t.keyLabel(r.key), n+1, version, other+1)
	}
	if known := r.writes[n].Version; known != "" && known != version {
		t.Fatalf("%s of %s: write %d has the version %.200q, want the %.200q that its Swap returned. "+
			"Check that a record and its version are read and written in one step", method, t.keyLabel(r.key), n+1, version, known)
	}
	r.writeByVersion[version] = n
}
