package report

import (
	"cmp"
	"fmt"
	"strings"
)

// Size records how much load the time-limited cases reached. A zero field was not checked.
type Size struct {
	Keys     int  `json:"keys"`                   // keys held at once
	Holds    int  `json:"holds"`                  // how often one key was acquired
	Renewals int  `json:"renewals"`               // renewals of one lease
	Writes   int  `json:"store_writes,omitempty"` // writes of one cas.Store record
	Reads    int  `json:"reads_during_writes"`
	Waits    int  `json:"waits"`           // concurrent Waits of a client that renews a lease
	Cancels  int  `json:"cancelled_calls"` // cancelled calls of one client
	Watched  int  `json:"seconds_watched"` // for how long expired keys were taken again
	Untried  int  `json:"untried_values"`  // hash collisions and long terms skipped to save time
	MaxToken bool `json:"max_token"`       // a key has reached the largest token
	Refused  bool `json:"refused"`         // a store error ended a load test early
}

// add adds the figures of another case to s.
func (s *Size) add(other Size) {
	s.Keys += other.Keys
	s.Holds += other.Holds
	s.Renewals += other.Renewals
	s.Writes += other.Writes
	s.Reads += other.Reads
	s.Waits += other.Waits
	s.Cancels += other.Cancels
	s.Watched += other.Watched
	s.Untried += other.Untried
	s.MaxToken = s.MaxToken || other.MaxToken
	s.Refused = s.Refused || other.Refused
}

func (s Size) String() string {
	var parts []string
	for _, figure := range []struct {
		n         int
		one, many string
	}{
		{s.Waits, "Wait at once", "Waits at once"},
		{s.Cancels, "cancelled call", "cancelled calls"},
		{s.Watched, "s of watching for a cleaner", "s of watching for a cleaner"},
		{s.Keys, "key held at once", "keys held at once"},
		{s.Holds, "hold of one key", "holds of one key"},
		{s.Renewals, "renewal of one lease", "renewals of one lease"},
		{s.Writes, "write of one record", "writes of one record"},
		{s.Reads, "read during writes", "reads during writes"},
	} {
		if figure.n > 0 {
			parts = append(parts, countOf(figure.n, figure.one, figure.many))
		}
	}
	if s.MaxToken {
		parts = append(parts, "the largest token")
	}
	text := cmp.Or(strings.Join(parts, ", "), verdictNotChecked)
	if s.Untried > 0 {
		text += "; no time for " + countOf(s.Untried, "collision of hashes or long term", "collisions of hashes or long terms")
	}
	if s.Refused {
		text += "; an error of the store ended a load early"
	}
	return text
}

func countOf(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}
