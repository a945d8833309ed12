package guard

import (
	"testing"
	"time"
)

// situation is a client that meets a server outside a quorum. By default the server has been running
// for an hour, and has an old record of its own that the client has not seen before.
type situation struct {
	snapshot
	viewpoint viewpoint
}

var testNow = time.Unix(1_800_000_000, 0)

func ago(d time.Duration) time.Time { return testNow.Add(-d) }

func usualSituation() *situation {
	return &situation{
		snapshot: snapshot{
			runID: "run", replID: "repl", uptime: time.Hour, serverTime: testNow, localTime: testNow, answeredAt: testNow,
			record: record{
				runID: "run", replID: "repl", generation: "g", maxTTL: usualTTL,
				serverTime: ago(time.Hour), clientTime: ago(time.Hour), primarySince: ago(time.Hour),
			},
		},
		viewpoint: viewpoint{maxTTL: 30 * time.Second, ttl: usualTTL},
	}
}

// change is one way in which a situation differs from the usual one.
type change func(*situation)

func noRecord(s *situation)     { s.record = record{} }
func justStarted(s *situation)  { s.uptime = 0 }
func otherProcess(s *situation) { s.record.runID, s.record.replID = "earlier", "earlier" }
func newReplID(s *situation)    { s.replID = "new" }
func promoted(s *situation)     { s.replID, s.promoted, s.mayBePromoted = "new", true, true }
func elected(s *situation)      { s.elections, s.mayBePromoted = 1, true }
func flushed(s *situation)      { s.record, s.flushed = record{}, true }
func blind(s *situation)        { s.runID, s.replID, s.uptime = unknownID, unknownID, 0 }
func remote(s *situation)       { s.remote = true }
func durable(s *situation)      { s.viewpoint.durable, s.writesAOF = true, true }
func sentinels(s *situation)    { s.viewpoint.countsElections = true }
func sharded(s *situation)      { s.viewpoint.sharded = true }
func strict(s *situation)       { s.viewpoint.strict, s.viewpoint.countsElections = true, true }
func oneReplica(s *situation)   { s.viewpoint.replicas = 1 }
func evicts(s *situation)       { s.memory = memoryEvicted }
func tight(s *situation)        { s.memory = memoryTight }
func declared(s *situation)     { s.record.serverTime, s.record.primarySince = time.Time{}, time.Time{} }

func inCluster(s *situation) {
	s.info, s.mayBePromoted, s.viewpoint.sharded = "cluster_enabled:1", true, true
}
func lossless(s *situation)    { s.viewpoint.takeover.isLossless = true }
func knewProcess(s *situation) { s.viewpoint.known.knewProcess = true }

func tookOver(d time.Duration) change {
	return func(s *situation) { s.viewpoint.takeover.doneBy = ago(d) }
}

func up(d time.Duration) change        { return func(s *situation) { s.uptime = d } }
func holding(d time.Duration) change   { return func(s *situation) { s.viewpoint.heldSince = ago(d) } }
func ownTTL(d time.Duration) change    { return func(s *situation) { s.viewpoint.ttl = d } }
func storedTTL(d time.Duration) change { return func(s *situation) { s.record.maxTTL = d } }
func tenure(d time.Duration) change {
	return func(s *situation) { s.viewpoint.tenureSince = new(ago(d)) }
}

func began(d time.Duration) change {
	return func(s *situation) { s.record.serverTime, s.record.clientTime = ago(d), ago(d) }
}

func primarySince(d time.Duration) change {
	return func(s *situation) { s.record.primarySince = ago(d) }
}

// sawLoss says that the generation which the client has used had a loss d ago.
func sawLoss(d time.Duration) change {
	return func(s *situation) { s.viewpoint.known.noteLoss(ago(d), usualTTL, restarted) }
}

func ledger(d time.Duration, exists bool) change {
	return func(s *situation) { s.record.ledgerSince, s.hasLedger = ago(d), exists }
}

// used says that the client has used another generation of the given process until d ago.
func used(runID string, d time.Duration) change {
	return func(s *situation) {
		s.viewpoint.known = lastSeen{record: record{generation: "former", runID: runID, maxTTL: usualTTL}, seenAt: ago(d), seenAtLocal: ago(d)}
	}
}

func TestPauseFollowsTheEvidence(t *testing.T) {
	const s = time.Second
	whole, quarantine := outlasting(usualTTL), QuarantineLength(30*s)
	for name, c := range map[string]struct {
		changes []change
		left    time.Duration
		cause   lossCause
	}{
		"nothing has happened":              {},
		"the first replica connects":        {changes: []change{newReplID}},
		"a routine REPLICAOF":               {changes: []change{elected}},
		"a longer TTL":                      {changes: []change{ownTTL(20 * s)}},
		"a holder of this generation":       {changes: []change{began(3 * s), holding(s)}},
		"declared new on another host":      {changes: []change{declared, justStarted, remote}},
		"a durable restart":                 {changes: []change{otherProcess, justStarted, durable, remote}},
		"a blind client":                    {changes: []change{blind}},
		"a blind client has written":        {changes: []change{func(s *situation) { s.record.runID, s.record.replID = unknownID, unknownID }}},
		"another shard":                     {changes: []change{used("other", s), sharded}},
		"memory gets tight":                 {changes: []change{tight}},
		"eviction long after the ledger":    {changes: []change{ledger(time.Minute, true), evicts}},
		"a new server":                      {[]change{noRecord, justStarted}, reportTime, noLoss},
		"an upgrade on another host":        {[]change{noRecord, remote}, reportTime, noLoss},
		"an upgrade long after a promotion": {[]change{noRecord, remote, promoted}, reportTime, noLoss},
		"an upgrade on a full cache":        {[]change{noRecord, evicts}, reportTime, noLoss},
		"a restart an hour ago":             {[]change{otherProcess}, reportTime, noLoss},
		"the ledger is gone":                {[]change{ledger(time.Minute, false), evicts}, reportTime, noLoss},
		"the clock was set back":            {[]change{began(-time.Hour)}, reportTime, noLoss},
		"a flush":                           {[]change{flushed, used("run", s)}, reportTimeAfterFlush, noLoss},
		"a low MaxTTL":                      {[]change{noRecord, func(c *situation) { c.viewpoint.maxTTL = s }}, 750 * time.Millisecond, noLoss},
		"a new server on another host":      {[]change{noRecord, justStarted, remote}, whole, noLoss},
		"the same, with a longer TTL":       {[]change{noRecord, up(6 * s), remote, ownTTL(20 * s)}, outlasting(20*s) - 5*s, noLoss},
		"a restart from a snapshot":         {[]change{otherProcess, justStarted}, whole, restarted},
		"the same, with a longer TTL in use": {
			[]change{otherProcess, up(4 * s), storedTTL(25 * s)}, outlasting(25*s) - 3*s, restarted,
		},
		"an empty restart after a use":                        {[]change{noRecord, justStarted, used("earlier", time.Minute)}, whole, restarted},
		"a newcomer has met that first":                       {[]change{began(s), up(2 * s), used("earlier", time.Minute)}, whole - s, restarted},
		"a durable server restarts empty":                     {[]change{noRecord, justStarted, durable, used("earlier", s)}, whole, restarted},
		"a failover":                                          {[]change{otherProcess, promoted}, whole, failedOver},
		"a failover of a durable server":                      {[]change{otherProcess, promoted, durable}, whole, failedOver},
		"a failover that has lost nothing":                    {changes: []change{otherProcess, promoted, inCluster, lossless}},
		"a failover of a shard":                               {[]change{otherProcess, promoted, inCluster}, whole, failedOver},
		"a promoted shard has lost its second ID":             {[]change{otherProcess, inCluster}, whole, failedOver},
		"a record has moved with its slot":                    {[]change{otherProcess, inCluster, func(c *situation) { c.lacksCopies = true }}, reportTime, noLoss},
		"a failover an hour ago":                              {[]change{otherProcess, promoted, used("earlier", 2*time.Hour), tookOver(time.Hour)}, reportTime, noLoss},
		"the former primary has served since":                 {[]change{otherProcess, promoted, used("earlier", 4*s), tookOver(time.Hour)}, whole - 4*s, failedOver},
		"an evicted record":                                   {[]change{noRecord, evicts, used("run", s), knewProcess}, reportTimeAfterFlush, noLoss},
		"another client's TTL of an hour":                     {[]change{otherProcess, justStarted, storedTTL(time.Hour)}, outlasting(longLease), restarted},
		"the same, with a MaxTTL of a minute":                 {[]change{otherProcess, justStarted, storedTTL(time.Hour), func(c *situation) { c.viewpoint.maxTTL = time.Minute }}, outlasting(time.Minute), restarted},
		"a former primary is promoted":                        {[]change{promoted}, whole, failedOver},
		"sentinels elect a primary again":                     {[]change{elected, sentinels}, whole, failedOver},
		"a switch to an old, empty server":                    {[]change{noRecord, used("other", s)}, whole, failedOver},
		"a switch to a server in use":                         {[]change{used("other", s)}, whole, failedOver},
		"a blind client misses its record":                    {[]change{noRecord, blind, used(unknownID, s)}, whole, restarted},
		"a flush during a pause":                              {[]change{flushed, used("run", s), sawLoss(4 * s)}, whole - 4*s, restarted},
		"the same on a shard":                                 {[]change{flushed, sharded, used("run", s), sawLoss(4 * s)}, whole - 4*s, restarted},
		"a shard restarts in a longer pause":                  {[]change{noRecord, justStarted, sharded, used("other", s), func(c *situation) { c.viewpoint.known.noteLoss(ago(4*s), 25*s, restarted) }}, outlasting(21 * s), restarted},
		"another shard is in a pause":                         {changes: []change{sharded, used("other", s), sawLoss(4 * s)}},
		"a shard restarts behind a proxy":                     {[]change{noRecord, justStarted, sharded, used("other", time.Minute)}, whole, restarted},
		"a slot moves to an unused shard":                     {[]change{noRecord, sharded, used("other", s)}, reportTime, noLoss},
		"Quarantine: a tenure, and a default client's record": {[]change{strict, began(3 * s), primarySince(3 * s), tenure(time.Hour)}, 0, noLoss},
		"Replicas: they have been away":                       {[]change{strict, oneReplica, newReplID, func(c *situation) { c.record.replicas = 1 }}, quarantine, noLoss},
		"a flush under a holder":                              {[]change{flushed, holding(time.Millisecond)}, whole, emptied},
		"the holder reports late":                             {[]change{began(3 * s), holding(3 * s), ownTTL(20 * s)}, outlasting(20*s) - 3*s, emptied},
		"a sudden eviction":                                   {[]change{evicts}, whole, evicting},
		"an eviction soon after the ledger":                   {[]change{ledger(4*s, true), evicts}, whole - 4*s, evicting},
		"Quarantine: an old server":                           {[]change{strict, noRecord}, reportTime, noLoss},
		"Quarantine: a new server":                            {[]change{strict, noRecord, justStarted}, quarantine, noLoss},
		"Quarantine: promoted, no record":                     {[]change{strict, noRecord, promoted}, quarantine, noLoss},
		"Quarantine: an old tenure":                           {[]change{strict, noRecord, promoted, tenure(time.Hour)}, reportTime, noLoss},
		"Quarantine: an election":                             {[]change{strict, elected}, quarantine, failedOver},
		"Quarantine: a flush under a holder":                  {[]change{strict, flushed, holding(s)}, quarantine, emptied},
		"Replicas: first seen":                                {[]change{strict, oneReplica}, quarantine, noLoss},
		"Replicas: an old tenure":                             {[]change{strict, oneReplica, noRecord, tenure(10 * s)}, quarantine - 10*s, noLoss},
	} {
		met := usualSituation()
		for _, change := range c.changes {
			change(met)
		}
		stored := met.judge(met.viewpoint).String()
		met.record = parseRecord(stored)
		met.hasLedger = !met.record.ledgerSince.IsZero()
		if again := met.judge(met.viewpoint).String(); again != stored {
			t.Errorf("%s: the record %q is judged again as %q", name, stored, again)
		}
		got := met.pause(met.viewpoint)
		if max(got.left, 0) != c.left || got.cause != c.cause || c.left > 0 && got.isShort != (c.left <= reportTime) {
			t.Errorf("%s: got %+v, want %v for the cause %d", name, got, c.left, c.cause)
		}
	}
}

// A ledger that has left with its slot begins anew, and so lacks the leases that are held at that time.
func TestEvictionSoonAfterALedgerHasMovedAwayPauses(t *testing.T) {
	s := usualSituation()
	ledger(time.Minute, false)(s)
	tight(s)
	s.record, s.hasLedger = s.judge(s.viewpoint), true

	const passed = 4 * time.Second
	now := testNow.Add(passed)
	s.serverTime, s.localTime, s.answeredAt = now, now, now
	if got := s.pause(s.viewpoint); got.left > 0 {
		t.Errorf("before any eviction: got %+v, want no pause", got)
	}

	evicts(s)
	s.record = s.judge(s.viewpoint)
	if got, want := s.pause(s.viewpoint), outlasting(usualTTL)-passed; got.left != want || got.cause != evicting {
		t.Errorf("after an eviction: got %+v, want %v for the cause %d", got, want, evicting)
	}
}

func TestSecondLossNeverShortensAPause(t *testing.T) {
	var r record
	r.noteLoss(ago(5*time.Second), time.Minute, restarted)
	r.noteLoss(testNow, usualTTL, failedOver)
	r.noteLoss(ago(time.Hour), usualTTL, evicting)
	if end := r.lostAt.Add(r.lostTTL); !end.Equal(testNow.Add(55*time.Second)) || r.cause != failedOver {
		t.Errorf("got %+v, want the first loss's end and the second's cause", r)
	}
}

func TestPrimaryStaysCutOffUntilAReplicaOrAnOperatorSpeaks(t *testing.T) {
	s := usualSituation()
	for _, step := range []struct {
		replicas  replicaState
		elections int
		cutOff    bool
	}{
		{"unknown", 0, false}, {replicasSilent, 0, true}, {"unknown", 0, true}, {replicaHeard, 0, false},
		{replicasSilent, 1, true}, {replicasSilent, 2, true}, {"unknown", 2, true}, {"unknown", 3, false},
	} {
		s.replicas, s.elections = step.replicas, step.elections
		if s.record = s.judge(s.viewpoint); s.record.isCutOff() != step.cutOff {
			t.Fatalf("%+v: got the record %v", step, s.record)
		}
	}
}

func TestShardGoesOnOnceItHasDroppedItsSilentReplicas(t *testing.T) {
	s := usualSituation()
	inCluster(s)
	for _, s.replicas = range []replicaState{replicasSilent, "unknown"} {
		if s.record = s.judge(s.viewpoint); s.record.isCutOff() != (s.replicas == replicasSilent) {
			t.Errorf("%s: got the record %v", s.replicas, s.record)
		}
	}
}

func TestTenuresAreRead(t *testing.T) {
	const never = -1
	s := snapshot{replID: "repl", elections: 2}
	for list, want := range map[string]int64{
		"":                                         never,
		"repl/0 0\n":                               0,
		"other/0 7\nrepl/0 5\nrepl/0 3\n":          5000,
		"repl/0/elections 2\nrepl/0 5\n":           5000,
		"repl/0/elections 1\nrepl/0 5\n":           never,
		"repl/1/elections 2\nrepl/1 5\n":           never,
		"other/0/elections 1\nother/0 7\nrepl/0 5": never, // the list was cut within this line
	} {
		got := int64(never)
		if since := s.tenureIn(list, 0); since != nil {
			got = micros(*since)
		}
		if got != want {
			t.Errorf("%q: got %d, want %d", list, got, want)
		}
	}
}
