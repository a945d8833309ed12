package sim_test

import "github.com/distmutex/distmutex/test/sim"

const batchGo = "backend/quorum/batch.go"

// batches are faults in how a quorum asks its nodes for several keys at once.
var batches = []fault{
	{"a node that grants one key of a batch grants all", sim.Validity, 500, []edit{
		{batchGo, "				*r = got[i]\n", "				if *r = got[i]; got[0].Err == nil {\n					*r = got[0]\n				}\n"},
	}},
	{"an unanswered batch counts as refused", sim.Truth, 500, []edit{
		{batchGo, "r.Err = &timeoutError{nr.q.opts.NodeTimeout}", "r.Err = backend.ErrHeld"},
	}},
}
