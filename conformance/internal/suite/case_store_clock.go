package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// clockReading is a reading of the store's clock, with the local times before and after the call. A
// stall only widens that interval, so it can't make a correct clock look wrong.
type clockReading struct {
	cas.Entry
	asked, answered time.Time
}

func (t *storeTrial) readClock(s cas.Store, key string) clockReading {
	t.Helper()
	asked := time.Now()
	return clockReading{t.mustGet(s, key), asked, time.Now()}
}

func (r clockReading) width() time.Duration { return r.Latest.Sub(r.Earliest) }

// since returns lower and upper bounds on how far the store's clock has advanced since earlier.
func (r clockReading) since(earlier clockReading) (least, most time.Duration) {
	return r.Earliest.Sub(earlier.Latest), r.Latest.Sub(earlier.Earliest)
}

func storeClockBounds(t *storeTrial) {
	t.mustCreate(t.key)
	var all []clockReading
	for i := range 12 { // read for more than a second, which is the tick of a coarse clock
		r := t.readClock([]cas.Store{t.mine, t.other}[i%2], []string{t.key, t.key, t.key + "'"}[i%3])
		all = append(all, r)
		switch {
		case r.Earliest.IsZero() != r.Latest.IsZero(), r.width() < 0:
			t.Fatalf("Get: Earliest %v and Latest %v, want both and in that order", r.Earliest, r.Latest)
		case r.Earliest.IsZero() != all[0].Earliest.IsZero():
			t.Fatalf("one Get returned a clock and another none, want it with and without a record")
		case r.Earliest.IsZero():
			continue
		}
		for _, earlier := range all[:i] {
			shortest, longest := r.asked.Sub(earlier.answered), r.answered.Sub(earlier.asked)
			if least, most := r.since(earlier); most < shortest-backend.Drift(shortest) || least > longest+backend.Drift(longest) {
				t.timingFatalf("by the bounds of two Gets, the store's clock advanced by %v to %v, but %v to %v passed between them; "+
					"for a clock that is truncated, Latest is one tick after Earliest", least, most, shortest, longest)
			}
		}
		time.Sleep(110 * time.Millisecond)
	}
}

// storeClockSource checks that Get reports the store's clock, not the client's. Delaying a Get's
// request must make the reported time later, but delaying its reply must not.
func storeClockSource(t *storeTrial) {
	before := t.readClock(t.other, t.key)
	delay := 400 * time.Millisecond
	if before.width() < promptCallLimit { // add the clock's resolution, so the delay shows
		delay += before.width().Truncate(time.Millisecond)
	}
	const own = "as if the client's clock was read"

	deliver := t.faults.start("the client's requests are held", t.h.Faults.Hold, t.b)
	var held clockReading
	var err error
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		held.Entry, err = t.mine.Get(t.ctx, t.key)
	}()
	time.Sleep(delay)
	select {
	case <-answered:
		if err == nil {
			t.harnessFailed("Faults.Hold does nothing, as a Get was answered")
		}
	default:
	}
	deliver()
	if <-answered; err != nil {
		t.notChecked("a Get failed while it was held: " + err.Error())
	}
	if _, most := held.since(before); most < delay-backend.Drift(delay) {
		t.timingFatalf("a Get whose request was held for %v has a clock at most %v after that of the Get before, %s", delay, most, own)
	}
	if held.width() > before.width()+delay/2 {
		t.timingFatalf("a Get whose request was held for %v has bounds that are %v apart, and the Get before %v, %s", delay, held.width(), before.width(), own)
	}

	restore := t.h.Faults.Slow(t.TB, unrecorded(t.b), delay)
	slow := func() clockReading {
		defer restore()
		return t.readClock(t.mine, t.key)
	}()
	if slow.answered.Sub(slow.asked) < delay {
		t.harnessFailed("Faults.Slow does nothing, as a Get took less than %v", delay)
	}
	if _, most := t.readClock(t.other, t.key).since(slow); most < delay-backend.Drift(delay) {
		t.timingFatalf("a Get whose answer was delayed by %v has a clock at most %v before that of the next Get, %s", delay, most, own)
	}
}

func storeClockMoves(t *storeTrial) {
	const by = 30 * time.Second // less than any Retain, so no record gets old enough to delete
	before := t.readClock(t.mine, t.key)
	t.h.Faults.MoveClock(t.TB, unrecorded(t.b), by)
	defer t.h.Faults.MoveClock(t.TB, unrecorded(t.b), -by)
	if _, most := t.readClock(t.mine, t.key).since(before); most < by-backend.Drift(by) {
		t.Fatalf("the store's clock was set ahead by %v, but the bounds of Get advanced by at most %v", by, most)
	}
}
