package main

// catalogue lists the faults that apply to a number of nodes. Faults of single messages happen all
// the time at a low rate, which "bad line" raises for a while.
func catalogue(nodes int) []fault {
	majority := nodes/2 + 1
	return []fault{
		{name: "kill", weight: 3, nodes: 1, bad: true, forgets: true, keeps: true, newTenure: true, do: kill},
		{name: "kill and wipe", weight: 6, nodes: 1, bad: true, forgets: true, newTenure: true, do: killAndWipe},
		{name: "older data", weight: 4, nodes: 1, bad: true, forgets: true, newTenure: true, do: olderData},
		{name: "majority wiped", weight: 1, least: 3, nodes: majority, bad: true, forgets: true, alone: true, do: wipeAll},
		{name: "rolling restart", weight: 1, least: 3, nodes: nodes, bad: true, forgets: true, alone: true, do: rolling},
		{name: "flushed", weight: 3, nodes: 1, bad: true, forgets: true, steady: true, do: flush},
		{name: "lagging replica promoted", weight: 3, nodes: 1, bad: true, forgets: true, newTenure: true, do: promote},
		{name: "resync from another", weight: 3, nodes: 1, bad: true, forgets: true, newTenure: true, do: resync},
		{name: "freeze", weight: 6, nodes: 1, bad: true, do: freeze},
		{name: "majority frozen", weight: 1, least: 3, nodes: majority, bad: true, alone: true, do: freeze},
		{name: "client paused", weight: 8, clients: true, do: pauseClient},
		{name: "client paused at a message", weight: 8, clients: true, do: trapPause},
		{name: "client killed", weight: 3, clients: true, do: killClient},
		{name: "client killed at a message", weight: 4, clients: true, do: trapKill},
		{name: "bad line", weight: 8, clients: true, do: lossy},
		{name: "slow node", weight: 4, nodes: 1, bad: true, do: slow},
		{name: "node cut off", weight: 4, nodes: 1, bad: true, do: cutNode},
		{name: "client cut off", weight: 5, clients: true, do: cutClient},
		{name: "one way", weight: 4, nodes: 1, bad: true, do: oneWay},
		{name: "bridging partition", weight: 3, least: 5, clients: true, do: bridge},
		{name: "bridge and wipe", weight: 3, least: 5, nodes: 1, bad: true, forgets: true, alone: true, clients: true, do: bridgeAnd(killAndWipe)},
		{name: "bridge and flush", weight: 2, least: 5, nodes: 1, bad: true, forgets: true, alone: true, steady: true, do: bridgeAnd(flush)},
		{name: "clock ahead", weight: 2, nodes: 1, bad: true, forgets: true, steady: true, clock: true, do: clockAhead},
		{name: "clock back and forth", weight: 2, nodes: 1, bad: true, forgets: true, steady: true, clock: true, do: clockBack},
		{name: "clock drifts by 0.4 %", weight: 3, nodes: 1, clock: true, do: drift(0.004)},
		{name: "clock drifts by 5 %", weight: 2, nodes: 1, bad: true, forgets: true, steady: true, clock: true, do: drift(0.05)},
		{name: "clock stands still", weight: 2, nodes: 1, bad: true, forgets: true, steady: true, clock: true, do: standStill},
		{name: "client suspended", weight: 4, clients: true, sleeps: true, do: suspendClient},
		{name: "client suspended as it comes in", weight: 2, clients: true, sleeps: true, do: suspendHolder},
		{name: "killed while it recovers", weight: 1, nodes: 1, bad: true, forgets: true, newTenure: true, do: killTwice},
		{name: "connections killed", weight: 4, nodes: 1, do: killConnections},
		{name: "too many clients", weight: 2, nodes: 1, bad: true, do: crowd},
		{name: "out of memory", weight: 3, nodes: 1, bad: true, do: outOfMemory},
		{name: "busy script", weight: 3, nodes: 1, bad: true, do: busy},
		{name: "scripts flushed", weight: 4, nodes: 1, do: flushScripts},
		{name: "majority flushed", weight: 3, least: 3, nodes: majority, forgets: true, beyond: true, do: flush},
		{name: "locks deleted by hand", weight: 3, nodes: majority, beyond: true, do: deleteLocks},
		{name: "clocks of a majority ahead", weight: 3, least: 3, nodes: majority, forgets: true, beyond: true, clock: true, do: clockAhead},
		{name: "clocks of a majority drift by 5 %", weight: 3, least: 3, nodes: majority, forgets: true, beyond: true, clock: true, do: drift(0.05)},
		{name: "clocks of a majority stand still", weight: 3, least: 3, nodes: majority, forgets: true, beyond: true, clock: true, do: standStill},
	}
}
