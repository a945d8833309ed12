package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// transferFaults are deliberate bugs in how a hold moves to another client.
var transferFaults = []plantedFault{
	{name: "the importer has the giver's token", law: sim.Tokens, maxSeeds: 300, edits: []edit{
		{simPkg, "max(to.Token, from.Token+1)", "0"},
		{simPkg, "r.token, _ = l.Grant(to, n.term(term), least, Stamp(now))", "l.Counter--\nr.token, _ = l.Grant(to, n.term(term), 0, 0)"},
	}},
}
