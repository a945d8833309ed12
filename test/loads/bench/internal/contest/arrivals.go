package contest

import (
	"math/rand/v2"
	"slices"
	"time"
)

// pace is what a hold and a round trip really take on this machine. The rate of an open load
// follows from it.
type pace struct{ Hold, Trip time.Duration }

// arrival is one call of an open load.
type arrival struct {
	at      time.Duration // since the round began
	process int
}

// arrivals returns calls at random times, in order: a Poisson process with a given number of events.
// They keep the ideal lock held, or on its way to the next holder, for the share busy of the time.
// The seed is fixed, so every process, peer and round gets the same calls, scaled to the pace.
func arrivals(calls, processes int, busy float64, p pace) []arrival {
	dice := rand.New(rand.NewPCG(1, 0))
	span := float64(calls) * float64(p.Hold+p.Trip) / busy
	times := make([]time.Duration, calls)
	for i := range times {
		times[i] = time.Duration(dice.Float64() * span)
	}
	slices.Sort(times)
	all := make([]arrival, calls)
	for i, at := range times {
		all[i] = arrival{at, dice.IntN(processes)}
	}
	return all
}

// idealWaits returns the waits, in microseconds, of a lock that serves calls in their order and
// needs no processor. A free lock takes one round trip, and so does a hand-over.
func idealWaits(calls []arrival, p pace) []float64 {
	var waits []float64
	var released time.Duration
	for _, call := range calls {
		granted := max(call.at, released) + p.Trip
		released = granted + p.Hold
		waits = append(waits, micros(granted-call.at))
	}
	return waits
}
