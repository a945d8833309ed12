package progress

import (
	"regexp"
	"slices"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/progress"
)

// knownMisses lists the combinations of backend and load that fail a progress check for a reason
// that can't be fixed. Their other metrics are checked as usual. doc/guarantees.md explains each
// reason.
var knownMisses = []knownMiss{{
	`.`, `deadlines for two (keys|slots)`, figures{progress.Share},
	"a call that fails has to give back the locks that it has collected, or a deadline could not end a deadlock",
}, {
	`^basic`, `deadlines for two (keys|slots)`, figures{progress.Idle},
	"where waiters only poll, the next such call takes those locks again, so they are neither free nor in use",
}}

type knownMiss struct {
	systems, loads string // regular expressions that match the names of systems and of loads
	figures        figures
	cause          string
}

type figures []progress.Figure

func (k knownMiss) covers(s system, load progress.Load) bool {
	return regexp.MustCompile(k.systems).MatchString(s.name) && regexp.MustCompile(k.loads).MatchString(load.Name)
}

func (k knownMiss) explains(m progress.Miss) bool { return slices.Contains(k.figures, m.Figure) }

func TestEachKnownMissMatchesASystemAndALoad(t *testing.T) {
	for _, known := range knownMisses {
		covered := func(s system) bool {
			return slices.ContainsFunc(allLoads(), func(l progress.Load) bool { return known.covers(s, l) })
		}
		if !slices.ContainsFunc(allSystems(), covered) {
			t.Errorf("no cell matches the system %q and the load %q", known.systems, known.loads)
		}
	}
}
