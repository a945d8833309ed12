package conformance

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

var entryChecks = []check{
	ofStore("entry-writes", 15, "SwapEntry writes any record at any key, if Get could have returned the Entry.", entrySwapping|storeClock, entryWrites),
	ofStore("entry-refuses", 1, "SwapEntry returns ErrConflict if the record has another version or other data, or the store's clock is out of bounds.", entrySwapping|storeClock, entryRefuses),
}

// possible returns what Get returns for key, with bounds of the clock that hold for an hour.
func (t *storeTrial) possible(key string) cas.Entry {
	t.Helper()
	e := t.get(t.mine, key)
	e.Earliest, e.Latest = e.Earliest.Add(-time.Second), e.Latest.Add(time.Hour)
	return e
}

func (t *storeTrial) swapEntry(key string, old cas.Entry, data []byte) (next string, repeated bool, err error) {
	repeated, err = t.request(func() (err error) {
		next, err = t.mine.(cas.EntrySwapper).SwapEntry(t.ctx, key, old, data)
		return err
	})
	return next, repeated, err
}

func entryWrites(t *storeTrial) {
	t.create(t.key + "'") // a store may leave it to Swap to set itself up
	for _, key := range t.oddKeys() {
		for range 2 { // without a record, and with one
			old, data := t.possible(key), t.record(`,"retired":["' \\ ? ä 🔒"]`)
			next, repeated, err := t.swapEntry(key, old, data)
			if repeated && errors.Is(err, cas.ErrConflict) {
				continue
			}
			if err != nil || next == "" {
				t.Fatalf("SwapEntry at %s, with the version %q that Get has returned: %q and %v, want the new version", t.named(key), old.Version, next, err)
			}
			t.expect("after a SwapEntry", key, cas.Entry{Data: data, Version: next})
		}
	}
}

func entryRefuses(t *storeTrial) {
	first := t.create(t.key)
	t.put(t.other, t.key, first, t.record(""))
	for _, key := range []string{t.key, t.key + "'"} {
		present := t.possible(key)
		refuses := func(what string, change func(*cas.Entry)) {
			old := present
			change(&old)
			if _, _, err := t.swapEntry(key, old, t.record("")); !errors.Is(err, cas.ErrConflict) {
				t.Fatalf("SwapEntry at %s with %s: %v, want cas.ErrConflict", t.named(key), what, err)
			}
			t.expect("after a SwapEntry with "+what, key, present)
		}
		refuses("bounds that the clock has passed", func(e *cas.Entry) { e.Earliest, e.Latest = e.Earliest.Add(-time.Hour), e.Earliest })
		refuses("bounds that the clock has not reached", func(e *cas.Entry) { e.Earliest, e.Latest = e.Latest, e.Latest.Add(time.Hour) })
		refuses("another version", func(e *cas.Entry) { e.Version = first.Version })
		if present.Version != "" {
			refuses("other data", func(e *cas.Entry) { e.Data = first.Data })
			refuses("no record", func(e *cas.Entry) { e.Data, e.Version = nil, "" })
		}
	}
}
