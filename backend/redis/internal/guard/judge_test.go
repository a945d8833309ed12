package guard_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// The quarantine depends on the server's snapshot, and on what the client has seen there before.
func TestJudgeFindsTheRemainingQuarantine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = 30 * time.Second
		now := time.Now()
		full := guard.QuarantineLength(term)
		ago := func(d time.Duration) time.Time { return now.Add(-d) }
		text := func(runID, replID, generation string, since time.Time) string {
			return guard.RecordText(runID, replID, generation, since, since, term)
		}
		var never time.Time
		good := guard.Snapshot{RunID: "run", ReplID: "repl", Uptime: time.Hour, Server: now, Local: now}
		with := func(change func(*guard.Snapshot)) guard.Snapshot {
			s := good
			change(&s)
			return s
		}
		having := func(m string) guard.Snapshot { return with(func(s *guard.Snapshot) { s.Record = m }) }
		after := func(command, m string) guard.Snapshot {
			return with(func(s *guard.Snapshot) { s.Record, s.Info = m, "cmdstat_"+command+":calls=1,usec=9\r\n" })
		}
		setBack := func(m string) guard.Snapshot {
			return with(func(s *guard.Snapshot) { s.Record, s.Server = m, ago(time.Hour) })
		}
		for name, tc := range map[string]struct {
			snapshot        guard.Snapshot
			generation      string        // the generation that the client knows
			seen            time.Time     // when the client last saw that generation
			left            time.Duration // the expected rest of the quarantine
			keepsGeneration bool
		}{
			"no record, up for long":                   {snapshot: good},
			"no record, up for long but seen before":   {snapshot: good, generation: "b", seen: ago(time.Hour), left: full},
			"no record, after FLUSHALL":                {snapshot: after("flushall", ""), left: full},
			"no record, after FLUSHDB":                 {snapshot: after("flushdb", ""), left: full},
			"no record, after SWAPDB":                  {snapshot: after("swapdb", ""), left: full},
			"declared new after a flush":               {snapshot: after("flushall", text("run", "repl", "b", never)), keepsGeneration: true},
			"no record, young":                         {snapshot: with(func(s *guard.Snapshot) { s.Uptime = full + time.Second }), left: full},
			"no record, uptime negative":               {snapshot: with(func(s *guard.Snapshot) { s.Uptime = -time.Hour }), left: full},
			"no record, its clock is an hour ahead":    {snapshot: with(func(s *guard.Snapshot) { s.Server = now.Add(time.Hour) }), left: full},
			"no record, its clock is an hour behind":   {snapshot: with(func(s *guard.Snapshot) { s.Server = ago(time.Hour) }), left: full},
			"declared new":                             {snapshot: having(text("run", "repl", "b", never)), keepsGeneration: true},
			"declared new, known":                      {snapshot: having(text("run", "repl", "b", never)), generation: "b", seen: now, keepsGeneration: true},
			"forgot 10 s ago":                          {snapshot: having(text("run", "repl", "b", ago(10*time.Second))), left: full - 10*time.Second, keepsGeneration: true},
			"forgot an hour ago":                       {snapshot: having(text("run", "repl", "b", ago(time.Hour))), keepsGeneration: true},
			"forgot in the future":                     {snapshot: having(text("run", "repl", "b", now.Add(time.Hour))), left: full, keepsGeneration: true},
			"forgot an hour ago by the server's clock": {snapshot: having(guard.RecordText("run", "repl", "b", ago(time.Hour), ago(time.Second), term)), left: full - time.Second, keepsGeneration: true},
			"forgot an hour ago by the client's clock": {snapshot: having(guard.RecordText("run", "repl", "b", ago(time.Second), ago(time.Hour), term)), left: full - time.Second, keepsGeneration: true},
			"another process":                          {snapshot: having(text("old", "repl", "b", never)), left: full},
			"another process, known":                   {snapshot: having(text("old", "repl", "b", never)), generation: "b", seen: ago(time.Second), left: full},
			"promoted":                                 {snapshot: with(func(s *guard.Snapshot) { s.Record, s.Promoted = text("run", "other", "b", never), true }), left: full},
			"first replica came":                       {snapshot: having(text("run", "other", "b", never)), keepsGeneration: true},
			"promoted long ago, recorded since":        {snapshot: with(func(s *guard.Snapshot) { s.Record, s.Promoted = text("run", "repl", "b", never), true }), keepsGeneration: true},
			"durable restart":                          {snapshot: with(func(s *guard.Snapshot) { s.Record, s.Durable = text("old", "other", "b", never), true }), generation: "b", seen: now, keepsGeneration: true},
			"durable restart of one that recovers":     {snapshot: with(func(s *guard.Snapshot) { s.Record, s.Durable = text("old", "other", "b", ago(time.Second)), true }), left: full - time.Second, keepsGeneration: true},
			"durable, but promoted": {snapshot: with(func(s *guard.Snapshot) {
				s.Record, s.Durable, s.Promoted = text("old", "other", "b", never), true, true
			}), left: full},
			"durable, but empty":                        {snapshot: with(func(s *guard.Snapshot) { s.Durable, s.Uptime = true, 0 }), left: full},
			"emptied, and another trusted its uptime":   {snapshot: having(text("run", "repl", "new", never)), generation: "b", seen: ago(time.Minute), left: full},
			"emptied, and another saw it 5 s ago":       {snapshot: having(text("run", "repl", "new", ago(5*time.Second))), generation: "b", seen: ago(time.Minute), left: full - 5*time.Second, keepsGeneration: true},
			"an older record put back":                  {snapshot: having(text("run", "repl", "old", ago(time.Hour))), generation: "b", seen: ago(time.Minute), left: full},
			"older, by a client an hour ahead":          {snapshot: having(guard.RecordText("run", "repl", "old", ago(time.Hour), now, term)), generation: "b", seen: ago(time.Minute), left: full},
			"older, and its clock was set back":         {snapshot: setBack(guard.RecordText("run", "repl", "old", ago(time.Hour), ago(time.Hour), term)), generation: "b", seen: ago(time.Minute), left: full},
			"forgot 5 s ago, its clock was set back":    {snapshot: setBack(guard.RecordText("run", "repl", "new", ago(time.Hour+5*time.Second), ago(5*time.Second), term)), generation: "b", seen: ago(time.Minute), left: full, keepsGeneration: true},
			"nonsense":                                  {snapshot: having("nonsense"), left: full},
			"nonsense of six words":                     {snapshot: having("run repl b 0 0 x"), left: full},
			"a record of a MaxTTL of 60 s":              {snapshot: having(guard.RecordText("run", "repl", "b", ago(term), ago(term), 2*term)), left: guard.QuarantineLength(2*term) - term, keepsGeneration: true},
			"a record of a smaller MaxTTL":              {snapshot: having(guard.RecordText("run", "repl", "b", ago(10*time.Second), ago(10*time.Second), time.Second)), left: full - 10*time.Second, keepsGeneration: true},
			"another's record of a larger MaxTTL stays": {snapshot: having(guard.RecordText("old", "repl", "b", never, never, 2*term)), left: guard.QuarantineLength(2 * term)},
		} {
			m, left := guard.Judge(tc.snapshot, tc.generation, tc.seen, tc.seen, term)
			if left != tc.left {
				t.Errorf("%s: does not count for %v, want %v", name, left, tc.left)
			}
			if was := guard.GenerationOf(tc.snapshot.Record); (guard.GenerationOf(m) == was && was != "") != tc.keepsGeneration {
				t.Errorf("%s: record %q, then %q; birth kept should be %v", name, tc.snapshot.Record, m, tc.keepsGeneration)
			}
			// Judging the same record again does not lengthen the quarantine.
			tc.snapshot.Record = m
			again, after := guard.Judge(tc.snapshot, guard.GenerationOf(m), tc.snapshot.Server, tc.snapshot.Local, term)
			if again != m || after > left {
				t.Errorf("%s: the record %q became %q at once, %v left", name, m, again, after)
			}
		}
	})
}

// A client may trust a server's uptime by its own MaxTTL, but must not vouch for more than that.
func TestSmallMaxTTLLiftsNoQuarantineOfALargeOne(t *testing.T) {
	const small, large, uptime = time.Second, time.Hour, time.Minute
	now := time.Now()
	s := guard.Snapshot{RunID: "run", ReplID: "repl", Uptime: uptime, Server: now, Local: now}
	var left time.Duration
	if s.Record, left = guard.Judge(s, "", time.Time{}, time.Time{}, small); left != 0 {
		t.Errorf("the small MaxTTL waits for %v, want no quarantine", left)
	}
	want := guard.QuarantineLength(large) - uptime
	if _, left = guard.Judge(s, "", time.Time{}, time.Time{}, large); left < want || left > want+time.Second {
		t.Errorf("the large MaxTTL waits for %v, want %v", left, want)
	}
}

// Clients that remember different records soon agree, and don't keep overwriting each other's
// records.
func TestClientsAgreeOnOneRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = time.Second
		seen := time.Now().Add(time.Hour) // before the server's clock was set back
		known := []string{"b", "b", "b", "c", ""}
		at := []time.Time{seen, seen, seen, seen, {}}
		local := slices.Repeat([]time.Time{time.Now()}, len(known))
		m := guard.RecordText("run", "repl", "x", time.Time{}, time.Time{}, term)
		writes := 0
		for range 10 {
			for i := range known {
				time.Sleep(10 * time.Millisecond)
				now := time.Now()
				next, _ := guard.Judge(guard.Snapshot{RunID: "run", ReplID: "repl", Server: now, Local: now, Record: m}, known[i], at[i], local[i], term)
				if next != m {
					writes++
				}
				m, known[i], at[i], local[i] = next, guard.GenerationOf(next), now, now
			}
		}
		if writes != 1 {
			t.Errorf("%d records were written by %d processes, want 1", writes, len(known))
		}
	})
}

// Clients agree on one record under load too. Between one client's check and its write of the new
// record, the clients that know the old record still get that record in their replies.
func TestClientsAgreeOnOneRecordUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = time.Second
		m := guard.RecordText("run", "repl", "trusting", time.Time{}, time.Time{}, term)
		known, seen := []string{"b", "trusting", "b"}, []time.Time{time.Now(), time.Now(), time.Now()}
		writes := 0
		for n := range 30 {
			time.Sleep(10 * time.Millisecond)
			i, now := n%len(known), time.Now()
			next, _ := guard.Judge(guard.Snapshot{RunID: "run", ReplID: "repl", Server: now, Local: now, Record: m}, known[i], seen[i], seen[i], term)
			time.Sleep(10 * time.Millisecond) // the new record is on its way
			for j := range known {
				if known[j] == guard.GenerationOf(m) {
					seen[j] = time.Now()
				}
			}
			if next != m {
				writes++
			}
			m, known[i], seen[i] = next, guard.GenerationOf(next), now
		}
		if writes > 1 {
			t.Errorf("%d records were written for one loss", writes)
		}
	})
}

// The guard detects a server clock that has gained time on the client's clock. It does not report a
// clock that is merely set wrong, runs slow or is read late.
func TestClockWatchDetectsAClockThatRanAhead(t *testing.T) {
	const term = 30 * time.Second // allows a drift of 302 ms
	type look = struct{ at, ahead, trip time.Duration }
	ms := time.Millisecond
	for name, tc := range map[string]struct {
		looks    []look
		ranAhead bool
	}{
		"steady": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Second, ahead: 0, trip: ms},
			{at: time.Minute, ahead: 0, trip: ms},
		}, ranAhead: false},
		"an hour ahead from the start": {looks: []look{
			{at: 0, ahead: time.Hour, trip: ms},
			{at: time.Second, ahead: time.Hour, trip: ms},
		}, ranAhead: false},
		"a step of a second": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Second, ahead: time.Second, trip: ms},
		}, ranAhead: true},
		"a step within the drift": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Second, ahead: 300 * ms, trip: ms},
		}, ranAhead: false},
		"a step hidden by a slow trip": {looks: []look{
			{at: 0, ahead: 0, trip: time.Second},
			{at: time.Second, ahead: 700 * ms, trip: ms},
		}, ranAhead: false},
		"a step after a slow trip": {looks: []look{
			{at: 0, ahead: 0, trip: time.Second},
			{at: time.Second, ahead: 0, trip: ms},
			{at: 2 * time.Second, ahead: 900 * ms, trip: ms},
		}, ranAhead: true},
		"read late": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Second, ahead: 0, trip: 5 * time.Second},
			{at: 2 * time.Second, ahead: 0, trip: ms},
		}, ranAhead: false},
		"a step back": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Second, ahead: -time.Hour, trip: ms},
		}, ranAhead: false},
		"back and forth": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Second, ahead: -time.Hour, trip: ms},
			{at: 2 * time.Second, ahead: 0, trip: ms},
		}, ranAhead: true},
		"slewed by 8 %": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: 4 * time.Second, ahead: 320 * ms, trip: ms},
		}, ranAhead: true},
		"slewed by 8 %, in small looks": {looks: slewedReadings(80 * ms), ranAhead: true},
		"slewed by 0.5 %":               {looks: slewedReadings(5 * ms), ranAhead: false},
		"a day idle, a little off": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: 24 * time.Hour, ahead: 10 * time.Second, trip: ms},
		}, ranAhead: false},
		"an hour idle, a minute off": {looks: []look{
			{at: 0, ahead: 0, trip: ms},
			{at: time.Hour, ahead: time.Minute, trip: ms},
		}, ranAhead: true},
	} {
		var w guard.ClockWatch
		begin, ranAhead := time.Now(), false
		for _, l := range tc.looks {
			ranAhead = w.Observe(l.ahead-l.trip/2, l.ahead+l.trip/2, begin.Add(l.at), term) || ranAhead
		}
		if ranAhead != tc.ranAhead {
			t.Errorf("%s: ran ahead: %v, want %v", name, ranAhead, tc.ranAhead)
		}
	}
}

// slewedReadings returns ten minutes of readings of a clock that runs fast by gainPerSecond.
func slewedReadings(gainPerSecond time.Duration) (looks []struct{ at, ahead, trip time.Duration }) {
	for i := range 600 {
		looks = append(looks, struct{ at, ahead, trip time.Duration }{time.Duration(i) * time.Second, time.Duration(i) * gainPerSecond, time.Millisecond})
	}
	return looks
}

// If the clocks of a majority seem to run ahead by the same amount, the guard concludes that the
// client's clock had stopped, and quarantines no server. So a client can still use its quorum after
// its machine was suspended.
func TestStoppedLocalClockQuarantinesNoServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = 2 * time.Second
		f := guard.NewGroup(5, term)
		see := func(ahead ...time.Duration) {
			for i, d := range ahead {
				f.See(i, d)
			}
		}
		const m = time.Minute
		see(0, 0, 0, 0, 0)
		time.Sleep(time.Second)
		see(0, m, 0, 2*m, 0)
		if got := fmt.Sprint(f.Ahead()); got != "[1 3]" {
			t.Errorf("two ran ahead: %s are set aside, want 1 and 3", got)
		}
		time.Sleep(guard.QuarantineLength(term))
		if got := f.Ahead(); got != nil {
			t.Errorf("after a while %v are set aside", got)
		}
		see(m, 2*m, m) // three servers answer, and each clock has gained a minute
		if got := f.Ahead(); got != nil {
			t.Errorf("we stood still: %v are set aside", got)
		}
		see(m, 2*m, m, 3*m, m)
		if got := f.Ahead(); got != nil {
			t.Errorf("we stood still: %v are set aside after all have answered", got)
		}
		time.Sleep(time.Second)
		see(m, 2*m, m+10*time.Second, 3*m, m)
		if got := fmt.Sprint(f.Ahead()); got != "[2]" {
			t.Errorf("one ran ahead: %s are set aside", got)
		}
	})
}
