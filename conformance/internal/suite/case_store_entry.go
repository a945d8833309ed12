package suite

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/oddkeys"
)

func (t *storeTrial) swapEntry(key string, old cas.Entry, parts [][]byte) (written cas.Entry, repeated bool, err error) {
	return retryOutageForResult(t, func() (cas.Entry, error) { return t.mine.(cas.EntrySwapper).SwapEntry(t.ctx, key, old, parts) })
}

func storeEntryWrites(t *storeTrial) {
	t.mustCreate(t.key + "'") // a store may initialize itself only on its first Swap
	for _, key := range oddkeys.Containing(t.key) {
		for range 2 { // the first pass creates the record, the second replaces it
			old, parts := t.getWithWideBounds(key), t.recordParts(`,"retired":["' \\ ? ä 🔒"]`)
			before := t.mustGet(t.mine, key).Earliest.UnixMicro()
			written, repeated, err := t.swapEntry(key, old, parts)
			if repeated && errors.Is(err, cas.ErrConflict) {
				continue
			}
			if err != nil || written.Version == "" {
				t.Fatalf("SwapEntry at %s, with the version %q that Get has returned: %q and %v, want the new version", t.keyLabel(key), old.Version, written.Version, err)
			}
			after := t.mustGet(t.mine, key).Latest.UnixMicro()
			var r struct{ Token int64 }
			err = json.Unmarshal(written.Data, &r)
			if err != nil || r.Token < before || r.Token > after || !bytes.Equal(written.Data, bytes.Join(parts, strconv.AppendInt(nil, r.Token, 10))) {
				t.Fatalf("SwapEntry at %s returned %q, want the parts %q joined by one time from %d to %d", t.keyLabel(key), written.Data, parts, before, after)
			}
			t.wantEntry("after a SwapEntry", key, written)
		}
	}
}

func storeEntryRefuses(t *storeTrial) {
	first := t.mustCreate(t.key)
	t.mustPut(t.other, t.key, first, t.newRecord(""))
	for _, key := range []string{t.key, t.key + "'"} {
		present := t.getWithWideBounds(key)
		refuses := func(what string, change func(*cas.Entry)) {
			old := present
			change(&old)
			if _, _, err := t.swapEntry(key, old, t.recordParts("")); !errors.Is(err, cas.ErrConflict) {
				t.Fatalf("SwapEntry at %s with %s: %v, want cas.ErrConflict", t.keyLabel(key), what, err)
			}
			t.wantEntry("after a SwapEntry with "+what, key, present)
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
