package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// batchFaults are deliberate bugs in how a quorum asks its nodes for several keys at once.
var batchFaults = []plantedFault{
	{name: "a node that grants one key of a batch grants all", law: sim.Validity, maxSeeds: 500, edits: []edit{
		{quorumPkg, "*r = got[i]", "if *r = got[i]; got[0].Err == nil {\n*r = got[0]\n}"},
	}},
	{name: "an unanswered batch counts as refused", law: sim.Truth, maxSeeds: 500, edits: []edit{
		{quorumPkg, "timeout := &timeoutError{nr.q.opts.NodeTimeout}", "timeout := backend.ErrHeld"},
	}},
}
