package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// parkFaults are deliberate bugs in how a quorum parks a key (keeps it locked without renewals),
// and how it revokes a parked key.
var parkFaults = []plantedFault{
	{name: "a park without a majority succeeds", law: sim.Validity, maxSeeds: 1500, edits: []edit{
		{quorumPkg.in("Park"), "switch {\ncase err == nil:", "if !backend.IsDefinite(err) {\nerr = nil\n}\nswitch {\ncase err == nil:"},
	}},
	{name: "a repeated park does not repair a node", law: sim.Exclusion, maxSeeds: 100, edits: []edit{
		{quorumPkg, "if nr.reacquire(", "if false && nr.reacquire("},
	}},
	{name: "a revocation reaches only a majority", law: sim.Quiet, maxSeeds: 100, edits: []edit{
		{quorumPkg.in("Revoke"), "own := token", "if n.index >= q.majority {\nreturn revocation{}, backend.ErrLost\n}\nown := token"},
	}},
	{name: "a leftover counts as a holder", law: sim.Truth, maxSeeds: 100, edits: []edit{
		{quorumPkg.in("explainSplit"), "answers >= b.need", "true"},
	}},
}
