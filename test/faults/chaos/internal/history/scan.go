package history

import (
	"cmp"
	"fmt"
	"slices"
)

// Violation describes one breach of a locking guarantee.
type Violation struct {
	Law string
	Key string

	// From and To are when the violation began and ended.
	From int64

	To    int64
	Holds []Hold // the holds involved
}

func (v Violation) String() string {
	s := fmt.Sprintf("%s: key %s, for %.3f ms", v.Law, v.Key, float64(v.To-v.From)/1e6)
	for _, h := range v.Holds {
		s += fmt.Sprintf("; %s token %d", h.ID, h.Token)
	}
	return s
}

// These are the values of Violation.Law. Each describes a broken guarantee.
const (
	HoldsOverlap = "two held the lock at once"
	TokenFell    = "a later hold has no larger token"
	TokenTwice   = "two holds have one token"
	ToldTooLate  = "a holder was told that it holds after the end of validity"
	NotLinear    = "no order of grants and ends explains what the clients saw"
)

// TwoHolders finds holds that overlap, in one pass over each key. A hold lasts from its grant until
// its holder stops relying on it.
func TwoHolders(all []Hold) (found []Violation) {
	for key, holds := range grantsByKey(all) {
		var last Hold // of the holds seen so far, the one that ends last
		for _, h := range holds {
			if end := min(last.End(), h.End()); h.Returned < end {
				found = append(found, Violation{HoldsOverlap, key, h.Returned, end, []Hold{last, h}})
			}
			if h.End() > last.End() {
				last = h
			}
		}
	}
	return sortByStart(found)
}

// CheckTokens finds violations of two rules. No token of a key may be issued twice. If one hold was
// granted before another was requested, the later hold must have the larger token.
func CheckTokens(all []Hold) (found []Violation) {
	for key, returned := range grantsByKey(all) {
		owners := make(map[int64]Hold)
		for _, h := range returned {
			if first, twice := owners[h.Token]; twice {
				found = append(found, Violation{TokenTwice, key, first.Returned, h.Returned, []Hold{first, h}})
			}
			owners[h.Token] = h
		}
		asked := slices.SortedFunc(slices.Values(returned), func(a, b Hold) int { return cmp.Compare(a.Invoked, b.Invoked) })
		var largest Hold
		next := 0
		for _, h := range asked {
			for ; next < len(returned) && returned[next].Returned < h.Invoked; next++ {
				if returned[next].Token > largest.Token {
					largest = returned[next]
				}
			}
			if h.Token <= largest.Token {
				found = append(found, Violation{TokenFell, key, largest.Returned, h.Returned, []Hold{largest, h}})
			}
		}
	}
	return sortByStart(found)
}

// CheckValidity finds holds that were reported as valid after the end of their own validity.
func CheckValidity(all []Hold) (found []Violation) {
	for _, h := range all {
		if h.Granted() && h.Believed > h.Until {
			found = append(found, Violation{ToldTooLate, h.Key, h.Until, h.Believed, []Hold{h}})
		}
	}
	return found
}

// grantsByKey groups the granted holds by key, each group sorted by Returned.
func grantsByKey(all []Hold) map[string][]Hold {
	keys := make(map[string][]Hold)
	for _, h := range Grants(all) {
		keys[h.Key] = append(keys[h.Key], h)
	}
	return keys
}

func sortByStart(vs []Violation) []Violation {
	slices.SortFunc(vs, func(a, b Violation) int { return cmp.Compare(a.From, b.From) })
	return vs
}
