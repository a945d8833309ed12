package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// parkFaults are faults in how a quorum parks a lock and ends a park.
var parkFaults = []plantedFault{
	{"a park without a majority succeeds", sim.Validity, 1500, []edit{
		{quorumPkg.in("Park"), "switch {\ncase err == nil:", "if !backend.IsDefinite(err) {\nerr = nil\n}\nswitch {\ncase err == nil:"},
	}},
	{"a repeated park does not repair a node", sim.Exclusion, 100, []edit{
		{quorumPkg, "if nr.refill(", "if false && nr.refill("},
	}},
	{"a revocation reaches only a majority", sim.Quiet, 100, []edit{
		{quorumPkg.in("Revoke"), "own := token", "if n.index >= q.majority {\nreturn revocation{}, backend.ErrLost\n}\nown := token"},
	}},
	{"a leftover counts as a holder", sim.Truth, 100, []edit{
		{quorumPkg.in("explainSplit"), "answers >= b.need", "true"},
	}},
}
