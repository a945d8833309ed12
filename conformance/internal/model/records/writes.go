package records

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/model"
)

// maxPadding keeps a record below cas.MaxRecord.
const maxPadding = cas.MaxRecord - 1000

// newRecordParts returns the parts of a unique record, to be joined with a token between them. The
// record has to be valid, since the store may parse it, and other clients may read it.
func newRecordParts(s Step) [][]byte {
	head := fmt.Appendf(nil, `{"format":1,"nonce":%q,"token":`, rand.Text())
	tail := "}"
	if s.padding > 0 {
		tail = `,"retired":["` + strings.Repeat("x", s.padding) + `"]}`
	}
	if !s.owned && s.action != swapEntry {
		return [][]byte{head, []byte(tail)}
	}
	return [][]byte{
		head,
		fmt.Appendf(nil, `,"owner":%q,"first":`, rand.Text()[:22]),
		fmt.Appendf(nil, `,"term":{"stamp":%q,"length_ms":1000,"ends_us":%d}%s`, rand.Text(), time.Now().Add(time.Second).UnixMicro(), tail),
	}
}

// newRecord returns a record whose token is the current time, so cleanup won't delete it as old.
func newRecord(s Step) string {
	return string(bytes.Join(newRecordParts(s), strconv.AppendInt(nil, time.Now().UnixMicro(), 10)))
}

// swap calls Swap and checks the result. Like package cas, swap never reuses the data slice that it
// has passed, so a store may keep that slice.
func (p *player) swap(q request, r *record, version, data string) *model.Fault {
	const tries = 4 // retry, since concurrent writes to other keys may make a store refuse this one
	matches := version == r.version
	for range tries {
		asked := time.Now()
		passed := []byte(data)
		next, err := q.store.Swap(q.ctx, r.key, version, passed)
		question := fmt.Sprintf("Swap of %s from version %.40q to %d bytes", r.name, version, len(data))
		if ok, f := p.logAnswer(q, asked, question, fmt.Sprintf("version %.40q", next), err); !ok {
			return f
		}
		if string(passed) != data {
			return model.Faultf(model.Input, "Swap has changed the data that it was given")
		}
		p.log.Keep("data", func() string { return string(passed) })
		p.log.Keep("version", func() string { return strings.Clone(next) })
		switch {
		case err == nil && next == r.version && data == r.data: // the store recognized a repeat
			return nil
		case err == nil && !matches && !mayCreate(q.store, r):
			return model.Faultf(model.Exclusion, "%s has the version %.40q, want cas.ErrConflict", r.name, r.version)
		case err == nil:
			return r.write(strings.Clone(next), data)
		case !matches && !mayCreate(q.store, r):
			return nil
		}
		// Read the record to see if the write succeeded: if sent twice, it conflicts with itself.
		e, ok, f := p.read(q, r)
		switch {
		case !ok:
			return f
		case e.Version != "" && string(e.Data) == data:
			return r.write(e.Version, data)
		case !matches:
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return model.Timingf(model.Exclusion, "%s has that version and nobody else writes it, want no conflict", r.name)
}

// mayCreate reports whether a Swap may create the missing record r even with a wrong version.
func mayCreate(s cas.Store, r *record) bool {
	_, deletes := s.(cas.Deleter)
	_, deletesBatches := s.(cas.BatchDeleter)
	return r.version == "" && !deletes && !deletesBatches
}

// swapEntry calls SwapEntry and checks the result, if an earlier Get has read the store's clock.
func (p *player) swapEntry(q request, r *record, old cas.Entry, s Step) *model.Fault {
	swapper, ok := q.store.(cas.EntrySwapper)
	if !ok || len(p.clock) == 0 || p.clock[0].Earliest.IsZero() {
		return nil
	}
	old.Earliest = p.clock[0].Earliest.Add(-time.Second)
	old.Latest = p.clock[0].Latest.Add(time.Hour)
	matches := old.Version == r.version && string(old.Data) == r.data
	if old.Version == "" {
		old.Data = nil
		matches = r.version == ""
	}
	parts := newRecordParts(s)
	passed := slices.Clone(parts)
	asked := time.Now()
	written, err := swapper.SwapEntry(q.ctx, r.key, old, passed)
	question := fmt.Sprintf("SwapEntry of %s from version %.40q", r.name, old.Version)
	if ok, f := p.logAnswer(q, asked, question, describeEntry(written), err); !ok {
		return f
	}
	if err != nil { // read the record: a conflict can be spurious, or caused by a resent write
		e, ok, f := p.read(q, r)
		if !ok {
			return f
		}
		if !matches || !isJoined(e.Data, parts) {
			return r.judgeEntry(e)
		}
		written = e
	}
	p.keepEntry(written)
	switch {
	case !matches:
		return model.Faultf(model.Exclusion, "%s has the version %.40q, want cas.ErrConflict", r.name, r.version)
	case !isJoined(written.Data, parts):
		return model.Faultf(model.Input, "the Data are %.200q, want the parts joined by one time", written.Data)
	}
	clear(passed)
	return r.write(written.Version, string(written.Data))
}

// isJoined reports whether data is the parts joined with one decimal number as the separator.
func isJoined(data []byte, parts [][]byte) bool {
	rest, _ := bytes.CutPrefix(data, parts[0])
	number, _, _ := bytes.Cut(rest, parts[1])
	_, err := strconv.ParseInt(string(number), 10, 64)
	return err == nil && bytes.Equal(data, bytes.Join(parts, number))
}

func (p *player) remove(q request, r *record, version string) *model.Fault {
	deleter, ok := q.store.(cas.Deleter)
	if !ok || version == "" {
		return nil
	}
	asked := time.Now()
	err := deleter.Delete(q.ctx, r.key, version)
	if ok, f := p.logAnswer(q, asked, fmt.Sprintf("Delete of %s with version %.40q", r.name, version), "nil", err); !ok {
		return f
	}
	switch {
	case r.version == "": // there is no record, so both nil and ErrConflict are correct
	case version != r.version && err == nil:
		return model.Faultf(model.Exclusion, "%s has the version %.40q, want cas.ErrConflict", r.name, r.version)
	case version == r.version:
		r.remove()
		if err != nil { // check by reading: a resent Delete may conflict with its first attempt
			return p.get(q, r)
		}
	}
	return nil
}

// removeBatch checks a DeleteBatch. It then clears the map, as a caller that reuses it would.
func (p *player) removeBatch(q request, versions map[*record]string) *model.Fault {
	passed := make(map[string]string)
	question := "DeleteBatch"
	var matching []*record
	for _, r := range p.records {
		if version := versions[r]; version != "" {
			passed[r.key] = version
			question += fmt.Sprintf(" of %s with version %.40q", r.name, version)
			if version == r.version {
				matching = append(matching, r)
			}
		}
	}
	deleter, ok := q.store.(cas.BatchDeleter)
	if !ok || len(passed) == 0 {
		return nil
	}
	asked := time.Now()
	deleted, err := deleter.DeleteBatch(q.ctx, passed)
	if ok, f := p.logAnswer(q, asked, question, fmt.Sprintf("%d removed", deleted), err); !ok {
		return f
	}
	clear(passed)
	if err != nil || deleted > len(matching) { // a resent request may report fewer deletions
		return model.Faultf(model.NoOrphans, "want %d removed, and no error", len(matching))
	}
	for _, r := range matching {
		r.remove()
	}
	return nil
}
