package quorum

// This file decides whose votes count while processes use different lists of nodes. The oldest list
// counts any majority. A younger one counts only a majority that has a node in common with every
// majority of the older list. Nothing here reads a clock or sends a request.

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A list's name has an ID for each of its nodes, sorted and separated by commas. With parkedPrefix
// before it, the name stands for the list's parked locks. Both are part of the stored format.
const parkedPrefix = "parked:"

var errOlderList = fmt.Errorf("%w: processes with another list of nodes may hold locks: "+
	"stop them and wait for MaxTTL, or use another database number if they are another application", backend.ErrUnavailable)

// listing is what a node has answered to a registration.
type listing struct {
	names  []string  // the lists in use, oldest first
	intact bool      // the node was seen not to have lost data, so a list that it lacks has ended
	silent bool      // the request has failed
	asked  time.Time // when the request began
}

// listsView is what a quorum knows of the lists on its nodes.
type listsView struct {
	name  string    // of the quorum's own list
	ids   []string  // by node
	heard []listing // the latest of each node

	// older has the older lists that may be in use, and for each the nodes that have had its record.
	older map[string][]int

	uncounted       []error // errOlderList for each node whose vote does not count; nil if all count
	refused         bool    // too few nodes count for a majority
	restrictsOthers bool    // a younger list can't count all of its nodes because of this one
}

// newListsView makes the nodes' IDs from their addresses. A node without an address of its own gets
// a random ID, so that no other list passes for this one.
func newListsView(addresses []string) listsView {
	v := listsView{heard: slices.Repeat([]listing{{silent: true}}, len(addresses)), older: make(map[string][]int)}
	for i, address := range addresses {
		if address == "" || slices.Contains(addresses[:i], address) {
			address = rand.Text()
		}
		hash := sha256.Sum256([]byte(address))
		v.ids = append(v.ids, fmt.Sprintf("%x", hash[:6]))
	}
	v.name = strings.Join(slices.Sorted(slices.Values(v.ids)), ",")
	return v
}

// update takes in the replies to the registration that began at asked, and judges each list anew.
func (v *listsView) update(replies []reply[listing], asked time.Time) {
	names := slices.Collect(maps.Keys(v.older))
	for i, r := range replies {
		if !r.has(isReplyPending) && !asked.Before(v.heard[i].asked) {
			v.heard[i] = listing{r.value.names, r.value.intact, r.has(isFailed), asked}
		}
		names = append(names, v.heard[i].names...)
	}
	slices.Sort(names)

	var uncounted []error
	counted := len(v.ids)
	v.restrictsOthers = false
	for _, name := range slices.Compact(names) {
		for _, i := range v.judge(name) {
			if uncounted == nil {
				uncounted = make([]error, len(v.ids))
			}
			if uncounted[i] == nil {
				uncounted[i] = errOlderList
				counted--
			}
		}
	}
	v.uncounted, v.refused = uncounted, counted <= len(v.ids)/2
}

// judge returns the nodes whose votes must not count because of the named list.
func (v *listsView) judge(name string) []int {
	ids, parked := strings.CutPrefix(name, parkedPrefix)
	theirs := strings.Split(ids, ",")
	half := (len(theirs) + 1) / 2 // so many of their nodes meet each of their majorities
	majority := len(v.ids)/2 + 1

	seenOn, isOlder := v.older[name]
	var members, others, silent []int
	isAhead, ended, answering := false, 0, 0
	for i, h := range v.heard {
		at := slices.Index(h.names, name)
		isAhead = isAhead || at >= 0 && !slices.Contains(h.names[:at+1], v.name)
		hasHadRecord := at >= 0 || slices.Contains(seenOn, i)
		if hasHadRecord {
			members = append(members, i)
		}
		if hasHadRecord && h.intact {
			ended++
		}
		switch isTheirs := hasHadRecord || slices.Contains(theirs, v.ids[i]); {
		case isTheirs && !h.silent:
			answering++
		case isTheirs:
		case h.silent:
			silent = append(silent, i)
		default:
			others = append(others, i)
		}
	}

	restricts := true
	switch {
	case parked:
		// Parks last for days, and a dead node must not stop all locks for so long. So only those of
		// their nodes are needed that answer.
		half = min(half, answering, majority)
	case isAhead || isOlder && ended < min(half, len(members)):
		// The list may have lost its link to some nodes, so it has ended only when half lack it.
		v.older[name] = members
	default:
		delete(v.older, name)
		restricts = false
	}

	// Only the rest of a majority may come from nodes that are not theirs.
	others = append(others, silent...)
	surplus := others[min(max(majority-half, 0), len(others)):]
	if half > majority {
		surplus = indexes(len(v.ids))
	}
	if restricts {
		return surplus
	}
	v.restrictsOthers = v.restrictsOthers || !isOlder && len(surplus) > 0
	return nil
}
