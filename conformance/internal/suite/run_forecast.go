package suite

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

// paceCheck measures the backend's speed, and how late it ends terms. It ignores errors, which the real cases will report.
var paceCheck = check{"pace", report.PromptCancel, "The calls of a hold return.", 0, measurePace}

func measurePace(t *trial) {
	ctx, cancel := context.WithTimeout(t.ctx, recoveryTimeout)
	defer cancel()
	t.ctx = ctx
	if t.faults.cycle(ctx, t.b) != nil || t.faults.cycle(ctx, t.peer) != nil {
		return
	}
	firstTwo := time.Since(t.began)
	var cycles []time.Duration
	for range 3 {
		began := time.Now()
		if t.faults.cycle(ctx, t.b) != nil {
			return
		}
		cycles = append(cycles, time.Since(began))
	}
	cycle := median(cycles)
	t.pace = measuredPace{callTime: cycle / callsInCycle, setupTime: max(firstTwo-2*cycle, 0), lacks: lackedFeatures(t)}
	if !t.h.NoExpiry && t.pace.callTime < t.shortTTL/2 && t.shortTTL+t.h.Late < wakeUpTimeout {
		// The first term may happen to end just as the store's timer ticks. The second one begins
		// at that tick, and so has to wait for the next.
		for i, began := 0, time.Now(); i < 2 && time.Since(began) < promptCallLimit; i++ {
			over, _ := measureLateness(t, fmt.Sprint(":", i), t.shortTTL, promptCallLimit)
			t.pace.lateness = max(t.pace.lateness, over)
		}
	}
}

func lackedFeatures(t *trial) (lacks needs) {
	for _, n := range []needs{needTokens, needExpiry, needWaiter, needInspector, needDescriber, needRevoker, needTransferrer, needParker, needLister, needBatcher, needTimeJump, needTimeToWatch} {
		if !n.met(t) {
			lacks |= n
		}
	}
	for _, n := range []needs{needCASStore, needStoreClock, needWatcher, needScanner, needPager, needScannerOrPager, needDeleter, needBatchDeleter, needEntrySwapper} {
		if (n | needCASStore).missingInStore(t) != "" {
			lacks |= n
		}
	}
	reader := t.readers.newAttempt(longTTL)
	reader.Key += ":read" // a faulty store may let t.key block longer keys, which would look like lateness
	if got, _ := t.tryAcquire(t.b, reader); !got.Shared {
		lacks |= needReaders
	}
	return lacks
}

// forecast says how long the cases will take in real time.
func (h Harness) forecast(all []check) string {
	estimate := h.estimate(all, parallelism())
	store := "on a quick store"
	if h.pace.callTime > 0 {
		store = fmt.Sprintf("at %v for a call", h.pace.callTime.Round(time.Microsecond))
	}
	text := fmt.Sprintf("%d cases take about %v %s with -parallel %d", len(all), estimate.Round(5*time.Second), store, parallelism())
	if h.Faults.Crash != nil || h.Faults.Forget != nil {
		text += ", plus the store's restarts"
	}
	// Suggest twice the estimate, rounded up, plus the minute that is reserved for cleanup.
	text += fmt.Sprintf("; give go test -timeout %dm or more", 2*estimate/time.Minute+2)
	if !h.deadline.IsZero() {
		text += fmt.Sprintf(". This run fails as incomplete if any are left after %v", time.Until(h.deadline).Round(time.Second))
	}
	return text
}

// virtualTimeForecast returns the message on how long the cases take under synctest. Firing timers
// costs real time, so each case that simulates days may take up to wakeUpTimeout.
func virtualTimeForecast(all []check) string {
	limit := time.Duration(len(longestChecks)) * wakeUpTimeout
	return fmt.Sprintf("%d cases take a few seconds if they run in virtual time, "+
		"plus up to %v if the backend has a ticker or polls, since the cases longest/… let weeks pass", len(all), limit)
}

// estimate returns the expected total duration of the cases, allowing for parallel execution.
func (h Harness) estimate(all []check, parallel int) (total time.Duration) {
	var lengthyEnd time.Duration // when the background cases end
	for _, g := range groupsOf(all) {
		var together, longest time.Duration
		for _, c := range g.cases {
			switch d := h.timeOf(c); {
			case c.needs&runInBackground != 0 && parallel > 1:
				lengthyEnd = max(lengthyEnd, total+d)
			case h.runsAlone(c):
				total = max(total, lengthyEnd) + d
			case c.needs&needCASStore != 0:
				total += d
			default:
				together += d
				longest = max(longest, d)
			}
		}
		total += max(longest, together/time.Duration(parallel))
	}
	return max(total, lengthyEnd)
}

// timeOf estimates how long c takes. Only the sum over many cases is accurate.
func (h Harness) timeOf(c check) time.Duration {
	if c.needs&h.pace.lacks != 0 || h.Faults.missing(c.needs, h.Peer != nil) != (report.Finding{}) {
		return h.pace.setupTime / 2 // a skipped case hardly uses its clients
	}
	if c.id == "expiry/calls" {
		p := planRaces(termForRoundTrip(h.Term, h.pace.callTime), h.expectedLate(), h.pace.callTime, raceTimeLimit)
		if p.late > time.Second { // such a store often needs the further rounds
			p.length = p.limit
		}
		return h.pace.setupTime + p.length
	}
	calls := 20
	waits := 30 * time.Millisecond
	if c.needs&needAnyFault != 0 {
		calls = 35
		waits = 150 * time.Millisecond
	}
	if c.needs&needExpiry != 0 {
		waits += 2*h.Term + h.expectedLate()
	}
	if c.needs&needTimeJump != 0 { // the store may notice each move of its clock late
		waits += h.expectedLate()
	}
	waits = max(waits, waitTimeByCase[c.id])
	calls = max(calls, callCountByCase[c.id])
	if l, ok := timeLimitedLoads[c.id]; ok {
		waits += min(l.limit, time.Duration(l.calls)*h.pace.callTime)
	}
	return h.pace.setupTime + waits + time.Duration(calls)*h.pace.callTime
}

// timeLimitedLoads lists the cases that stop at a time limit if their calls are too slow.
var timeLimitedLoads = map[string]struct {
	calls int
	limit time.Duration
}{
	"store/busy-get":    {calls: busyRounds, limit: busyTimeLimit},
	"store/busy-scan":   {calls: busyRounds, limit: busyTimeLimit},
	"store/many-writes": {calls: writesToWrap16Bits, limit: churnTimeLimit},
	"keys/collisions":   {calls: 50, limit: tableTimeLimit},
	"owners/collisions": {calls: 60, limit: tableTimeLimit},
	"edge/term":         {calls: 50, limit: tableTimeLimit},
	"busy/refusals":     {calls: busyRounds, limit: busyTimeLimit},
	"busy/inspect":      {calls: 2 * busyRounds, limit: busyTimeLimit},
	"busy/list":         {calls: busyRounds, limit: busyTimeLimit},
	"churn/holds":       {calls: 3 * largeLoadSize / 2, limit: churnTimeLimit},
	"churn/renewals":    {calls: largeLoadSize, limit: churnTimeLimit},
	"churn/cancels":     {calls: 4 * waitingCallers, limit: churnTimeLimit},
	"size/waits":        {calls: 2 * waitingCallers / loadWorkers, limit: 2 * keySetupTimeLimit},
	"longest/hold":      {calls: 500, limit: longestHoldTime},
	"size/keys":         {calls: 3 * largeLoadSize / loadWorkers, limit: 3 * fillTimeLimit},
}

// waitTimeByCase is how long each listed case spends waiting, however fast the store is. Where that
// depends on how a client polls or reconnects, it lies between the times of Redis and PostgreSQL.
var waitTimeByCase = map[string]time.Duration{
	"store/clock-bounds":  1500 * time.Millisecond,
	"store/scan-limit":    5 * time.Second,
	"term/default":        defaultTerm,
	"disconnect/holds":    defaultTerm,
	"term/lasts":          2 * time.Second,
	"expiry/retaken":      realWatchTime,
	"model/leases":        6 * time.Second,
	"size/waits":          3 * pauseBetweenCalls,
	"history/lapses":      3 * time.Second,
	"history/long":        4 * time.Second,
	"history/orders":      3 * time.Second,
	"history/lossy":       4 * time.Second,
	"endings/cut-off":     promptCallLimit + time.Second,
	"exclusion/abandoned": 1500 * time.Millisecond,
	"late/every-request":  1500 * time.Millisecond,
	"line/dead-head":      1500 * time.Millisecond,
	"wait/woken":          1500 * time.Millisecond,
	"share/writer-waits":  2 * time.Second,
	"share/writer-leaves": 2 * time.Second,
}

// callCountByCase is the number of sequential calls in each case that makes about 80 or more.
var callCountByCase = map[string]int{
	"store/delete-atomic":   80,
	"store/entry-writes":    500,
	"store/model":           250,
	"store/versions":        180,
	"store/keys":            150,
	"keys/any-bytes":        240,
	"keys/apart":            440,
	"owners/whole":          380,
	"input/ttl":             200,
	"cancel/race":           140,
	"cancel/abandoned":      90,
	"wait/cancel-race":      200,
	"line/hand-over":        100,
	"park/revoke-term":      120,
	"list/many":             300,
	"lost/every-request":    150,
	"late/every-request":    300,
	"crash/client":          200,
	"endings/nothing-stays": 120,
}
