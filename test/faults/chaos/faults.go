package main

// commonFaults returns the kinds of fault for a run with the given number of nodes. Single messages
// are also lost, delayed or repeated all the time at a low rate. The fault "bad line" raises that
// rate for a while.
func commonFaults(nodes int) []fault {
	majority := nodes/2 + 1
	return []fault{
		{name: "kill", weight: 3, nodes: 1, unhealthy: true, mayLoseLocks: true, keepsData: true, restartsOrPromotes: true, inject: killAndRestart},
		{name: "kill and wipe", weight: 6, nodes: 1, unhealthy: true, mayLoseLocks: true, restartsOrPromotes: true, inject: killAndWipe},
		{name: "older data", weight: 4, nodes: 1, unhealthy: true, mayLoseLocks: true, restartsOrPromotes: true, inject: restartWithOlderData},
		{name: "majority wiped", weight: 1, minNodes: 3, nodes: majority, unhealthy: true, mayLoseLocks: true, needsOthersHealthy: true, inject: wipeAll},
		{name: "rolling restart", weight: 1, minNodes: 3, nodes: nodes, unhealthy: true, mayLoseLocks: true, needsOthersHealthy: true, inject: rollingRestart},
		{name: "flushed", weight: 3, nodes: 1, unhealthy: true, mayLoseLocks: true, needsUndisturbedClients: true, inject: flushNodes},
		{name: "lagging replica promoted", weight: 3, nodes: 1, unhealthy: true, mayLoseLocks: true, restartsOrPromotes: true, inject: promoteLaggingReplica},
		{name: "resync from another", weight: 3, nodes: 1, unhealthy: true, mayLoseLocks: true, restartsOrPromotes: true, keepsProcess: true, inject: resyncFromOther},
		{name: "freeze", weight: 6, nodes: 1, unhealthy: true, inject: freezeNodes},
		{name: "majority frozen", weight: 1, minNodes: 3, nodes: majority, unhealthy: true, needsOthersHealthy: true, inject: freezeNodes},
		{name: "client paused", weight: 8, hitsClients: true, inject: pauseClient},
		{name: "client paused at a message", weight: 8, hitsClients: true, inject: pauseAtMessage},
		{name: "client killed", weight: 3, hitsClients: true, inject: killClient},
		{name: "client killed at a message", weight: 4, hitsClients: true, inject: killAtMessage},
		{name: "bad line", weight: 8, hitsClients: true, inject: degradeClientNetwork},
		{name: "slow node", weight: 4, nodes: 1, unhealthy: true, inject: slowDownNode},
		{name: "node cut off", weight: 4, nodes: 1, unhealthy: true, inject: cutNode},
		{name: "client cut off", weight: 5, hitsClients: true, inject: cutClient},
		{name: "one way", weight: 4, nodes: 1, unhealthy: true, inject: cutOneWay},
		{name: "bridging partition", weight: 3, minNodes: 5, hitsClients: true, inject: bridgePartition},
		{name: "bridge and wipe", weight: 3, minNodes: 5, nodes: 1, unhealthy: true, mayLoseLocks: true, needsOthersHealthy: true, hitsClients: true, inject: duringBridgePartition(killAndWipe)},
		{name: "bridge and flush", weight: 2, minNodes: 5, nodes: 1, unhealthy: true, mayLoseLocks: true, needsOthersHealthy: true, needsUndisturbedClients: true, inject: duringBridgePartition(flushNodes)},
		{name: "clock ahead", weight: 2, nodes: 1, unhealthy: true, mayLoseLocks: true, needsUndisturbedClients: true, setsClock: true, inject: clockAhead},
		{name: "clock back and forth", weight: 2, nodes: 1, unhealthy: true, mayLoseLocks: true, needsUndisturbedClients: true, setsClock: true, inject: clockBack},
		{name: "clock drifts by 0.4 %", weight: 3, nodes: 1, setsClock: true, inject: driftClocks(0.004)},
		{name: "clock drifts by 5 %", weight: 2, nodes: 1, unhealthy: true, mayLoseLocks: true, needsUndisturbedClients: true, setsClock: true, inject: driftClocks(0.05)},
		{name: "clock stands still", weight: 2, nodes: 1, unhealthy: true, mayLoseLocks: true, needsUndisturbedClients: true, setsClock: true, inject: stopClocks},
		{name: "client suspended", weight: 4, hitsClients: true, suspendsClient: true, inject: suspendClient},
		{name: "client suspended as it comes in", weight: 2, hitsClients: true, suspendsClient: true, inject: suspendHolder},
		{name: "killed while it recovers", weight: 1, nodes: 1, unhealthy: true, mayLoseLocks: true, restartsOrPromotes: true, inject: killTwice},
		{name: "connections killed", weight: 4, nodes: 1, inject: killConnections},
		{name: "too many clients", weight: 2, nodes: 1, unhealthy: true, inject: exhaustConnections},
		{name: "out of memory", weight: 3, nodes: 1, unhealthy: true, inject: outOfMemory},
		{name: "busy script", weight: 3, nodes: 1, unhealthy: true, inject: runBusyScript},
		{name: "scripts flushed", weight: 4, nodes: 1, inject: flushScripts},
		{name: "majority flushed", weight: 3, minNodes: 3, nodes: majority, mayLoseLocks: true, beyondGuarantees: true, inject: flushNodes},
		{name: "locks deleted by hand", weight: 3, nodes: majority, beyondGuarantees: true, inject: deleteLocks},
		{name: "clocks of a majority ahead", weight: 3, minNodes: 3, nodes: majority, mayLoseLocks: true, beyondGuarantees: true, setsClock: true, inject: clockAhead},
		{name: "clocks of a majority drift by 5 %", weight: 3, minNodes: 3, nodes: majority, mayLoseLocks: true, beyondGuarantees: true, setsClock: true, inject: driftClocks(0.05)},
		{name: "clocks of a majority stand still", weight: 3, minNodes: 3, nodes: majority, mayLoseLocks: true, beyondGuarantees: true, setsClock: true, inject: stopClocks},
	}
}
