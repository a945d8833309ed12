package contest

import (
	"math/rand/v2"
	"slices"
	"time"
)

// traffic describes the calls of one round of an open load, in which calls arrive whether or not
// earlier calls have finished.
type traffic struct {
	Calls     int // total over all processes
	PerSecond int
	Seed      uint64
}

// arrival is one call of an open load.
type arrival struct {
	at      time.Duration // time since the round began
	process int
	key     int
}

func (t traffic) duration() time.Duration {
	return time.Duration(t.Calls) * time.Second / time.Duration(t.PerSecond)
}

// arrivals returns t.Calls calls at random times (a Poisson process), sorted by time. The seed
// determines the calls, so they are the same for every process, peer and machine.
func (t traffic) arrivals(processes, keys int) []arrival {
	rng := rand.New(rand.NewPCG(t.Seed, 0))
	times := make([]time.Duration, t.Calls)
	for i := range times {
		times[i] = time.Duration(rng.Float64() * float64(t.duration()))
	}
	slices.Sort(times)
	all := make([]arrival, t.Calls)
	for i, at := range times {
		all[i] = arrival{at: at, process: rng.IntN(processes)}
	}
	for i := range all {
		all[i].key = rng.IntN(keys)
	}
	return all
}

// idealWaits returns each call's wait, in microseconds, under an ideal FIFO lock that uses no CPU
// time. Acquiring a free lock takes one round trip, and so does passing the lock to a waiter.
func idealWaits(calls []arrival, hold, trip time.Duration) []float64 {
	var waits []float64
	releasedByKey := map[int]time.Duration{}
	for _, call := range calls {
		granted := max(call.at, releasedByKey[call.key]) + trip
		releasedByKey[call.key] = granted + hold
		waits = append(waits, micros(granted-call.at))
	}
	return waits
}
