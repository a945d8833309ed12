package sim_test

import "github.com/distmutex/distmutex/test/sim"

const leadGo = "mutex/lead.go"

// jobs are faults in how one of many hosts does a job, or leads.
var jobs = []fault{
	{"what MinHold keeps is not renewed", sim.Exclusion, 300, []edit{
		{keeperGo, "		if park > 0 {\n", "		if state == minHolding {\n			e.parked = true\n			return nil\n		}\n		if park > 0 {\n"},
	}},
	{"who lost the lock does not lead again", sim.Truth, 300, []edit{
		{leadGo, "		if !lost {\n", "		if lost = false; !lost {\n"},
	}},
	{"a leader begins again before it has ended", sim.Truth, 1000, []edit{
		{leadGo, "		err := f(ctx)\n", "			done := make(chan error, 1)\n			go func() { done <- f(ctx) }()\n			var err error\n			select {\n			case err = <-done:\n			case <-ctx.Done():\n			}\n"},
	}},
}
