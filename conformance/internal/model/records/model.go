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

// clockReading is the store's time as one Get reported it, together with the local times at which
// that Get began and returned.
type clockReading struct {
	earliest, latest time.Time
	asked, answered  time.Time
}

// clockReadings is the model of the store's clock: all readings so far.
type clockReadings []clockReading

// judge checks that the store's clock has kept pace with the local clock, and adds the reading.
func (c *clockReadings) judge(now clockReading) *model.Fault {
	if now.earliest.IsZero() != now.latest.IsZero() || now.latest.Before(now.earliest) {
		return model.Faultf(model.Validity, "Earliest is %v and Latest %v, want both and in that order, or neither", now.earliest, now.latest)
	}
	for _, before := range *c {
		if before.earliest.IsZero() != now.earliest.IsZero() {
			return model.Faultf(model.Validity, "one Get returns a clock and another none")
		}
		least, most := now.earliest.Sub(before.latest), now.latest.Sub(before.earliest)
		shortest, longest := now.asked.Sub(before.answered), now.answered.Sub(before.asked)
		fits := most >= shortest-backend.Drift(shortest) && least <= longest+backend.Drift(longest)
		if !fits && !now.earliest.IsZero() {
			return model.Timingf(model.Validity, "by Earliest and Latest, the store's clock has advanced by %v to %v since an earlier Get, but %v to %v have passed",
				least, most, shortest, longest)
		}
	}
	*c = append(*c, now)
	return nil
}
