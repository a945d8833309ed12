package progress

import "time"

// CompoundLoads returns the workloads for semaphores and multi-key locks. A session builds both
// from single locks, so these workloads need no more from a backend than [Loads] do.
//
// In each workload, two locks change hands alternately, and one process has deadlines that are much
// shorter than the time between two releases.
func CompoundLoads() []Load {
	const work, deadline = 400 * ms, 40 * ms
	var (
		early = caller{pace: paceLoop, holdTime: work, slots: 2}
		late  = caller{pace: paceLoop, holdTime: work, slots: 2, start: work / 2}
		one   = caller{pace: paceLoop, holdTime: work, slots: 2, start: lateStartDelay, deadline: deadline}
		all   = caller{pace: paceLoop, holdTime: work, slots: 2, start: lateStartDelay, deadline: deadline, weight: 2}

		first  = caller{pace: paceLoop, holdTime: work, key: "a"}
		second = caller{pace: paceLoop, holdTime: work, key: "b", start: work / 2}
		both   = caller{pace: paceLoop, holdTime: work, key: "a", secondKey: "b", start: lateStartDelay, deadline: deadline}
	)
	load := func(name string, groups ...processGroup) Load {
		return Load{
			Name:   name,
			groups: groups,
			warmUp: time.Second, length: 8 * time.Second,
			bounds: Figures{Idle: maxContendedIdleFraction, Share: fairShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
		}
	}
	return []Load{
		load("deadlines for one slot", groupOf(1, early), groupOf(1, one), groupOf(3, late)),
		load("deadlines for two slots", groupOf(1, early), groupOf(1, all), groupOf(3, late)),
		load("deadlines for two keys", groupOf(3, first), groupOf(1, both), groupOf(3, second)),
	}
}
