package progress

import "fmt"

// Figures are the result of a run.
type Figures struct {
	// Idle is the fraction of the time, from 0 to 1, in which nobody held the lock although a
	// caller waited for it. It includes hand-overs. With several locks, it is the worst lock's
	// figure. A semaphore is idle while any slot is idle.
	Idle float64

	// Share measures fairness: how often the worst-served caller got the lock, as a fraction (0 to
	// 1) of how often it should have. A caller in a loop should get it as often as the mean of all
	// such callers. Any other caller should get it once for each call that has returned.
	Share float64

	// Requests is the number of requests per second, per caller and per store, in the process with
	// the highest such rate. In a load whose holders never unlock, it measures the cost of an idle
	// waiter.
	Requests float64

	// Lost is the number of holds that ended before their Unlock.
	Lost int
}

func (f Figures) String() string {
	text := fmt.Sprintf("idle %.0f %%, worst share %.0f %%, %.1f requests/s", 100*f.Idle, 100*f.Share, f.Requests)
	if f.Lost > 0 {
		text += fmt.Sprintf(", %d locks lost", f.Lost)
	}
	return text
}

// Figure names a field of Figures.
type Figure string

// The fields of Figures.
const (
	Idle     Figure = "idle time"
	Share    Figure = "worst share"
	Requests Figure = "requests a second"
	Lost     Figure = "lost locks"
)

// Traits is a set of backend guarantees that a fair share depends on.
type Traits uint8

// The members of Traits.
const (
	Ordered Traits = 1 << iota // waiters are served in the order of their arrival
	Sharing                    // readers of different processes hold a key together
)

// Miss is a measurement that violates its bound.
type Miss struct {
	Figure     Figure
	Got, Bound float64
}

func (m Miss) String() string {
	side := "at most"
	if m.Figure == Share {
		side = "at least"
	}
	return fmt.Sprintf("%s: got %.3g, want %s %.3g", m.Figure, m.Got, side, m.Bound)
}

// Bounds returns the worst acceptable figures for a backend with the given traits. The share is
// zero if the backend promises no share under this load.
func (l Load) Bounds(has Traits) Figures {
	bounds := l.bounds
	if has&l.fairnessTraits != l.fairnessTraits {
		bounds.Share = 0
	}
	return bounds
}

// Judge returns the figures that miss their [Load.Bounds].
func (l Load) Judge(got Figures, has Traits) (misses []Miss) {
	bounds := l.Bounds(has)
	if got.Idle > bounds.Idle {
		misses = append(misses, Miss{Idle, got.Idle, bounds.Idle})
	}
	if got.Share < bounds.Share {
		misses = append(misses, Miss{Share, got.Share, bounds.Share})
	}
	if got.Requests > bounds.Requests {
		misses = append(misses, Miss{Requests, got.Requests, bounds.Requests})
	}
	if got.Lost > bounds.Lost {
		misses = append(misses, Miss{Lost, float64(got.Lost), float64(bounds.Lost)})
	}
	return misses
}
