package sim_test

import "github.com/distmutex/distmutex/test/sim"

// asleep are faults in what is made of a machine's sleep.
var asleep = []fault{
	{"boot time is ignored", sim.Exclusion, 300, []edit{
		{clockGo, "slept >= minSuspension {", "slept < 0 {"},
	}},
	{"a grant does not know of a sleep on its way", sim.Told, 3000, []edit{
		{attemptGo, "	t := term{lease: c.want, start: c.start}\n", "	t := term{lease: c.want, start: clock.Moment{At: c.start.At, Suspended: c.s.clock.Now().Suspended}}\n"},
	}},
}
