package records

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/model"
)

// record is the model of one key.
type record struct {
	name, key string
	data      string
	version   string   // empty if there is no record
	versions  []string // every version that the key has had, oldest first
}

// chooseVersion returns one of the key's versions, or none.
func (r *record) chooseVersion(c versionChoice) string {
	switch {
	case c == noVersion || len(r.versions) == 0:
		return ""
	case c == firstVersion:
		return r.versions[0]
	case c == presentVersion:
		return r.version
	case r.version == "" || len(r.versions) == 1:
		return r.versions[len(r.versions)-1]
	}
	return r.versions[len(r.versions)-2]
}

// write applies a write that the store has confirmed.
func (r *record) write(version, data string) *model.Fault {
	switch {
	case version == "":
		return model.Faultf(model.Exclusion, "the write returns no version")
	case slices.Contains(r.versions, version):
		return model.Provenf(model.Exclusion, "%s has had the version %.40q before", r.name, version)
	}
	r.version = version
	r.data = data
	r.versions = append(r.versions, version)
	return nil
}

func (r *record) remove() {
	r.version = ""
	r.data = ""
}

// judgeEntry compares the result of a read with the record.
func (r *record) judgeEntry(e cas.Entry) *model.Fault {
	switch {
	case e.Version != r.version:
		return model.Faultf(model.Exclusion, "%s has the version %.40q, want %.40q", r.name, e.Version, r.version)
	case r.version != "" && string(e.Data) != r.data:
		return model.Faultf(model.Exclusion, "%s has the %d bytes %.80q, want the %d bytes %.80q that were written last", r.name, len(e.Data), e.Data, len(r.data), r.data)
	case e.Foreign != nil && e.Foreign.Holder != "":
		return model.Faultf(model.NoOrphans, "%s has the foreign holder %q, want none", r.name, e.Foreign.Holder)
	}
	return nil
}

// ClockReading is the store's clock in the result of a Get, with the local times before and after
// that call.
type ClockReading struct {
	cas.Entry
	Asked, Answered time.Time
}

// Width returns how far apart the bounds of the reading are.
func (r ClockReading) Width() time.Duration { return r.Latest.Sub(r.Earliest) }

// Since returns lower and upper bounds on how far the store's clock has advanced since earlier.
func (r ClockReading) Since(earlier ClockReading) (least, most time.Duration) {
	return r.Earliest.Sub(earlier.Latest), r.Latest.Sub(earlier.Earliest)
}

// ClockReadings is the model of the store's clock: all readings so far.
type ClockReadings []ClockReading

// Judge checks that the store's clock has kept pace with the local clock, and adds the reading.
func (c *ClockReadings) Judge(now ClockReading) *model.Fault {
	if now.Earliest.IsZero() != now.Latest.IsZero() || now.Width() < 0 {
		return model.Faultf(model.Validity, "Get: Earliest is %v and Latest %v, want both and in that order, or neither", now.Earliest, now.Latest)
	}
	for _, before := range *c {
		if before.Earliest.IsZero() != now.Earliest.IsZero() {
			return model.Faultf(model.Validity, "one Get returned a clock and another none, want it with and without a record")
		}
		least, most := now.Since(before)
		shortest, longest := now.Asked.Sub(before.Answered), now.Answered.Sub(before.Asked)
		fits := most >= shortest-backend.Drift(shortest) && least <= longest+backend.Drift(longest)
		if !fits && !now.Earliest.IsZero() {
			return model.Timingf(model.Validity, "by the bounds of two Gets, the store's clock advanced by %v to %v, but %v to %v passed between them; "+
				"for a clock that is truncated, Latest is one tick after Earliest", least, most, shortest, longest)
		}
	}
	*c = append(*c, now)
	return nil
}
