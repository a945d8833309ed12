package sim_test

import "github.com/distmutex/distmutex/test/sim"

const revokeGo = "test/sim/revoke.go"

// revocations are faults in how a lock is taken from its holder.
var revocations = []fault{
	{"a revocation deletes the lock", sim.Exclusion, 300, []edit{
		{revokeGo, "		l.Holder = nobody\n", "		l.Delete()\n"},
	}},
	{"a revocation does not wait for the end of the term", sim.Exclusion, 300, []edit{
		{"mutex/revoke.go", "sleep.For(ctx, left+backend.Drift(left))", "sleep.For(ctx, 1)"},
		{"mutex/revoke.go", "again && errors.Is(err, ErrLost)", "again && (err == nil || errors.Is(err, ErrLost))"},
	}},
	{"a revocation is over when the first node has said so", sim.Exclusion, 2000, []edit{
		{"backend/quorum/revoke.go", "s.collect(ctx, s.definite)", "s.collect(ctx, func() bool { return s.count(isOK) > 0 })"},
		{"backend/quorum/revoke.go", "	s.collectRest(ctx, q.silenceLimit(), never)", "	_ = ctx"},
		{"backend/quorum/revoke.go", "if s.agreed() ||", "if s.count(isOK) > 0 ||"},
		{"mutex/revoke.go", "again && errors.Is(err, ErrLost)", "again && (err == nil || errors.Is(err, ErrLost))"},
	}},
}
