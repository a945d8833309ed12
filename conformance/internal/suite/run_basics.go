package suite

import (
	"slices"
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

// basicCaseIDs lists the cases whose rules all other cases rely on. Each basic case relies only on
// earlier ones in this list, so the first case that fails identifies the backend's bug.
var basicCaseIDs = []string{
	"acquire/grant",
	"release/frees",
	"renew/repeat",
	"exclusion/one-holder",
	"acquire/repeat",
	"acquire/start",
	"renew/foreign",
	"release/foreign",
	"release/repeat",
	"release/never-granted",
	"tokens/over-release",
	"input/key",
	"cancel/dead-context",
	"cancel/renew",
}

// runBasics runs the basic cases one at a time, and halts the run at the first broken rule. It
// returns the cases that are not basic.
func (r *runner) runBasics(t *testing.T, all []check) (others []check) {
	for _, id := range basicCaseIDs {
		c := all[slices.IndexFunc(all, func(c check) bool { return c.id == id })]
		if r.haltReason != "" {
			r.omit(c)
			continue
		}
		o := newOutcome(c)
		t.Run(c.id, func(t *testing.T) {
			r.add(o)
			r.runCase(t, c, o)
		})
		switch {
		case o.hung:
			r.haltReason = report.AfterHang
		case o.Result == report.Broken:
			r.haltReason = report.BrokenBasic(c.id)
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(c check) bool { return slices.Contains(basicCaseIDs, c.id) })
}
