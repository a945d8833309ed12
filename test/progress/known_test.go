package progress

import (
	"regexp"
	"slices"
	"testing"

	"github.com/distmutex/distmutex/internal/progress"
)

// knownMisses are faults of the product: cells that miss a bound, always or now and then. The other
// figures of these cells are checked as usual. Remove an entry together with its cause.
var knownMisses = []knownMiss{{
	`^cas that polls fenced`, `writes after a slow hold`, figures{progress.Requests},
	"behind fencing each hand-over renews the lease, which with the polls makes five requests a call",
}}

type knownMiss struct {
	systems, loads string // regular expressions for their names
	figures        figures
	cause          string
}

type figures []progress.Figure

func (k knownMiss) covers(s system, load progress.Load) bool {
	return regexp.MustCompile(k.systems).MatchString(s.name) && regexp.MustCompile(k.loads).MatchString(load.Name)
}

func (k knownMiss) explains(m progress.Miss) bool { return slices.Contains(k.figures, m.Figure) }

func TestKnownMissesNameCells(t *testing.T) {
	for _, known := range knownMisses {
		covered := func(s system) bool {
			return slices.ContainsFunc(progress.Loads(), func(l progress.Load) bool { return known.covers(s, l) })
		}
		if !slices.ContainsFunc(systems(), covered) {
			t.Errorf("no cell matches the system %q and the load %q", known.systems, known.loads)
		}
	}
}
