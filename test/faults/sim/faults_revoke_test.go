package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// revocationFaults are deliberate bugs in how a lock is taken from its holder.
var revocationFaults = []plantedFault{
	{name: "a revocation deletes the lock", law: sim.Exclusion, maxSeeds: 300, edits: []edit{
		{simPkg, "l.Holder = nobody", "l.Delete()"},
	}},
	{name: "a revocation is over when the first node has said so", law: sim.Exclusion, maxSeeds: 2000, edits: []edit{
		{quorumPkg.in("Revoke"), "s.collect(ctx, s.definite)", "s.collect(ctx, func() bool { return s.count(isOK) > 0 })"},
		{quorumPkg.in("Revoke"), "s.collectRest(ctx, q.silenceLimit(), waitForAllVotes)", "_ = ctx"},
		{quorumPkg, "if s.agreed() ||", "if s.count(isOK) > 0 ||"},
		revokeOnce,
	}},
}
