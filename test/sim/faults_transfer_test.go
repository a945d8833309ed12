package sim_test

import "github.com/distmutex/distmutex/test/sim"

const (
	importGo   = "mutex/import.go"
	transferGo = "test/sim/transfer.go"
)

// transfers are faults in how a hold moves to another client.
var transfers = []fault{
	{"an import keeps the giver's owner", sim.Tokens, 300, []edit{
		{importGo, "Owner: newOwner()", "Owner: from.Owner"},
		{importGo, "c.s.stack.Transfer(bypass.WithReport(ctx, c.s.opts.Report), from, c.want)", "c.s.backend.Acquire(bypass.WithReport(ctx, c.s.opts.Report), c.want)"},
	}},
	{"the importer has the giver's token", sim.Tokens, 300, []edit{
		{transferGo, "max(to.Token, from.Token+1)", "0"},
		{transferGo, "r.token, _ = l.Grant(to, n.term(term), least, Stamp(now))", "l.Counter--\n		r.token, _ = l.Grant(to, n.term(term), 0, 0)"},
	}},
	{"an exported hold is released by Unlock", sim.Truth, 300, []edit{
		{keeperGo, "	k.enter(done)\n	return k.term.lease, until, nil\n", "	k.enter(releasePending)\n	return k.term.lease, until, nil\n"},
	}},
}
