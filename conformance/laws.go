package conformance

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

// law is one of those that distmutex is built on. Each case is a part of
// one of them.
type law struct {
	name, text string

	// beyond says who keeps a law that no case can check.
	beyond string
}

// laws are numbered from 1.
var laws = [...]law{
	{"exclusion", "No two holds of one key overlap, and different keys are different locks.", ""},
	{"validity", "A lease lasts for its term, counted from before its request was sent.", ""},
	{"ownership", "Only the holder renews or releases a lease, and no Renew brings one back.", ""},
	{"repetition", "A call sent twice has the effect and the answer of one.", ""},
	{"tokens", "Each hold has a larger token than all holds of the key before it.", ""},
	{"loss in time", "A holder learns of a loss before its lease ends.", "package mutex keeps it, over any backend"},
	{"bounded renewal", "Nothing is renewed for ever, or after its end.", "package mutex keeps it, over any backend"},
	{"prompt cancel", "A call ends with its context, whatever the network does, and leaves nothing.", ""},
	{"late release", "A Release whose context had ended can be repeated.", ""},
	{"no orphans", "A key that nobody holds is free, at the latest when its term ends.", ""},
	{"sick minority", "A minority of nodes, however sick, changes nothing.", ""},
	{"errors", "Held, lost, unreachable, cancelled and invalid are different answers.", ""},
	{"waking", "Every waiter gets its turn, and a wake-up is only a hint.", ""},
	{"endings", "What a client starts ends with the client.", ""},
	{"input", "Good input is taken as it is, and bad input refused before anything is sent.", ""},
	{"sharing", "Readers hold a key together, each for its own term, and keep no writer out for ever.", ""},
}

// outcome is what became of a case.
type outcome struct {
	ID      string  `json:"id"`
	Rule    string  `json:"rule"`
	Result  string  `json:"result"`
	Why     string  `json:"why,omitempty"` // it was not checked
	Seconds float64 `json:"seconds"`

	law     int
	broke   int // the law that a failed case saw broken, which may not be its own
	backend backend.Backend
	works   string // what the harness does not claim, and the case has seen

	handOver time.Duration // from a Release to the waiter's grant, if measured
	endless  bool          // the case has seen a lease that does not end with its term
}

// What Result may be.
const (
	held          = "held"
	broken        = "broken"
	notChecked    = "not checked"
	notApplicable = "not applicable" // the backend does not claim, or can't be hit by, what it is about
	inPart        = "held in part"   // of a law: some cases were not checked
	elsewhere     = "elsewhere"      // of a law: no case of a backend
)

// as returns the outcome of a case for a law, or nil if it has none. A case that saw another law
// broken found nothing wrong with its own.
func (o *outcome) as(law int) *outcome {
	switch {
	case o.Result == broken && o.broke == law, o.Result != broken && o.law == law:
		return o
	case o.law == law:
		seen := *o
		seen.Result = held
		return &seen
	}
	return nil
}
