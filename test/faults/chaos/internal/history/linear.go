package history

import (
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

// step is an event of a lock: a grant, or the end of a hold by release or expiry.
type step struct {
	id    string
	grant bool
}

// lockState is the state of a lock between two steps.
type lockState struct {
	holder string // empty if the lock is free
	token  int64  // the largest so far
}

// lockModel returns the model of a lock, which has tokens if fenced is set.
func lockModel(fenced bool) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return lockState{} },
		Step: func(state, input, output any) (bool, any) {
			l, s := state.(lockState), input.(step)
			if !s.grant {
				if l.holder == s.id {
					l.holder = ""
				}
				return true, l
			}
			token := output.(int64)
			if l.holder != "" || fenced && token <= l.token {
				return false, l
			}
			return true, lockState{s.id, token}
		},
	}
}

// windowSize is how many holds are checked together. Windows overlap by half, so each hold is
// checked with its neighbours. Ignoring the holds outside a window can't cause a false report of a
// violation.
const windowSize = 40

// CheckLinearizable uses the porcupine checker to test that the holds are linearizable, windowSize
// holds at a time.
//
// In the model, a grant takes effect between its call and its return. A released hold ends after
// the release was sent. An expired hold ends at any time after the end of its validity. Neither
// expiry nor a key that stays locked without a holder is a violation. The validity may even end
// before the grant is logged, if the process was stopped just as it got the grant.
func CheckLinearizable(all []Hold, fenced bool) (found []Violation, windows int) {
	m := lockModel(fenced)
	for key, holds := range grantsByKey(all) {
		for first := 0; first < len(holds); first += windowSize / 2 {
			some := holds[first:min(first+windowSize, len(holds))]
			windows++
			if !porcupine.CheckOperations(m, operations(some)) {
				found = append(found, Violation{NotLinear, key, some[0].Returned, some[len(some)-1].Returned, slices.Clone(some)})
			}
		}
	}
	return sortByStart(found), windows
}

func operations(holds []Hold) []porcupine.Operation {
	var all []porcupine.Operation
	for i, h := range holds {
		end := int64(math.MaxInt64)
		if h.Released != 0 && h.Released < h.Until && h.Done != 0 && h.Outcome == "ok" {
			end = h.Done
		}
		all = append(all,
			porcupine.Operation{ClientId: i, Input: step{h.ID, true}, Call: h.Invoked, Output: h.Token, Return: h.Returned},
			porcupine.Operation{ClientId: i, Input: step{h.ID, false}, Call: max(h.Invoked, h.End()), Return: end})
	}
	return all
}
