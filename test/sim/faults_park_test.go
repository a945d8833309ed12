package sim_test

import "github.com/distmutex/distmutex/test/sim"

const parkGo = "backend/quorum/park.go"

// parks are faults in how a quorum parks a lock and ends a park.
var parks = []fault{
	{"a park without a majority succeeds", sim.Validity, 1500, []edit{
		{parkGo, "	switch {\n	case err == nil:\n", "	if !backend.IsDefinite(err) {\n		err = nil\n	}\n	switch {\n	case err == nil:\n"},
	}},
	{"a repeated park does not repair a node", sim.Exclusion, 100, []edit{
		{parkGo, "if nr.refill(", "if false && nr.refill("},
	}},
	{"a revocation reaches only a majority", sim.Quiet, 100, []edit{
		{"backend/quorum/revoke.go", "			before, err :=", "			if n.index >= q.majority {\n				return revocation{}, backend.ErrLost\n			}\n			before, err :="},
	}},
	{"a leftover counts as a holder", sim.Truth, 100, []edit{
		{"backend/quorum/leftover.go", "backend.ErrSplit; answers >= b.need {", "backend.ErrSplit; true {"},
	}},
}
