package progress

import "time"

// CompoundLoads returns the loads on semaphores and groups. A session makes those of single locks, so they
// ask nothing of a backend that [Loads] don't.
//
// In each, two locks change hands in turn, and one process has deadlines that are much shorter than the
// time between two releases.
func CompoundLoads() []Load {
	const work, deadline = 400 * ms, 40 * ms
	var (
		early = caller{pace: loop, work: work, slots: 2}
		late  = caller{pace: loop, work: work, slots: 2, start: work / 2}
		one   = caller{pace: loop, work: work, slots: 2, start: later, deadline: deadline}
		all   = caller{pace: loop, work: work, slots: 2, start: later, deadline: deadline, weight: 2}

		first  = caller{pace: loop, work: work, key: "a"}
		second = caller{pace: loop, work: work, key: "b", start: work / 2}
		both   = caller{pace: loop, work: work, key: "a", secondKey: "b", start: later, deadline: deadline}
	)
	load := func(name string, groups ...group) Load {
		return Load{
			Name:   name,
			groups: groups,
			warmUp: time.Second, length: 8 * time.Second,
			bounds: Figures{Idle: busyIdle, Share: fairShare, Requests: busyRequests}, shareNeeds: Ordered,
		}
	}
	return []Load{
		load("deadlines for one slot", processes(1, early), processes(1, one), processes(3, late)),
		load("deadlines for two slots", processes(1, early), processes(1, all), processes(3, late)),
		load("deadlines for two keys", processes(3, first), processes(1, both), processes(3, second)),
	}
}
