package sim_test

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/faults/sim"
)

// faultsForBatches are deliberate bugs in how a quorum sends and ends its batches.
var faultsForBatches = []plantedFault{
	{"what a batch leaves undecided is granted", sim.Exclusion, 300, []edit{
		{quorumPkg.in("endBatch"), "if r.State != batch.Decided {", "if r.State != batch.Decided && err != nil {"},
		{quorumPkg.in("endInBatch"), "r.call.noteOutcome(", "result.Lease.Token = max(result.Lease.Token, r.ballot.proposed)\nr.call.noteOutcome("},
	}},
	{"a release that a batch leaves undecided is skipped", sim.Truth, 1000, []edit{
		{quorumPkg, "goAlone(batch.State) {", "goAlone(after batch.State) {\nif after == batch.Undecided {\nr.endInBatch(&batch.Request{}, nil)\nreturn\n};"},
	}},
	{"a batch that has timed out was not sent", sim.Truth, 1000, []edit{
		{quorumPkg, "result.State != batch.Unsent", "result.State == batch.Decided"},
	}},
	{"all members of a batch get the answer of the first", sim.Exclusion, 1000, []edit{
		{quorumPkg.in("endBatch"), "r := &requests[i]", "r := &requests[0*i]"},
	}},
}

// All laws hold if each usual Acquire and Release is sent in a batch.
func TestBatchesKeepAllLaws(t *testing.T) {
	skipIfSingleSeed(t)
	effort.Full(t, "schedules with batches")
	var all tally
	for i := range effort.Rounds[int64](1000) {
		p := sim.Make(*firstSeed + i)
		p.NodeBatches = true
		all.add(p, sim.Run(t, p, false))
	}
	t.Log(all.String())
	if all.Net.Shared < all.Schedules {
		t.Errorf("%d batches of several requests in %d schedules show too little", all.Net.Shared, all.Schedules)
	}
	for _, b := range all.Broken {
		t.Errorf("%s: %s\ngo test ./test/faults/sim -run TestSchedules -batches -seed=%d", b.Law, b.Text, b.Seed)
	}
}
