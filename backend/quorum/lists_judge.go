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
	"github.com/distmutex/distmutex/internal/hooks"
)

// A list's name has an ID for each of its nodes, sorted and separated by commas. With parkedPrefix
// before it, the name stands for the list's parked locks. Both are part of the stored format.
const parkedPrefix = "parked:"

// inheritedPrefix marks a list that a node has on record only from a snapshot or a former primary.
// The node may be a copy of one of that list's nodes, so the record does not show that it is one.
const inheritedPrefix = "inherited:"

var errOlderList = fmt.Errorf("%w: processes with another list of nodes may hold locks: "+
	"stop them and wait for MaxTTL, or use another database number if they are another application", backend.ErrUnavailable)

// listing is what a node has answered to a registration.
type listing struct {
	names  []string  // the lists in use, oldest first
	intact bool      // the node was seen not to have lost data, so a list that it lacks has ended
	silent bool      // the request has failed
	asked  time.Time // when the request began
}

// restriction is what other lists demand of a vote.
type restriction struct {
	uncounted []error     // by node, why its success does not count; nil if all count
	parks     []sightings // where other lists may have parks: see ballot.checkOtherParks
}

func (r restriction) check(node int) error {
	if r.uncounted == nil {
		return nil
	}
	return r.uncounted[node]
}

// sightings says which nodes have had a list's record.
type sightings struct {
	listedOn []int
	ownOn    []int // listedOn without the nodes that may be copies
	half     int   // so many of the list's nodes meet each of its majorities
}

// listsView is what a quorum knows of the lists on its nodes.
type listsView struct {
	name  string    // of the quorum's own list
	ids   []string  // by node
	heard []listing // the latest of each node

	// oldestOn has the quorum's name for each node on which it was seen to be the oldest list. It takes
	// that place again if the node loses the record.
	oldestOn []string

	older map[string]sightings // the older lists that may be in use

	restriction
	refused         bool // too few nodes count for a majority
	restrictsOthers bool // a younger list can't count all of its nodes because of this one
}

// newListsView makes the nodes' IDs from their addresses. A node without an address of its own gets
// a random ID, so that no other list passes for this one.
func newListsView(nodes []hooks.Registrar) listsView {
	v := listsView{heard: slices.Repeat([]listing{{silent: true}}, len(nodes)), older: make(map[string]sightings)}
	v.oldestOn = make([]string, len(nodes))
	taken := map[string]bool{"": true}
	for _, n := range nodes {
		address := n.Address()
		if taken[address] {
			address = rand.Text()
		}
		taken[address] = true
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
			listed := r.value.names
			if r.has(isFailed) { // the node may have its parks still when it answers again
				listed = slices.DeleteFunc(v.heard[i].names, func(name string) bool { return !strings.Contains(name, parkedPrefix) })
			}
			v.heard[i] = listing{listed, r.value.intact, r.has(isFailed), asked}
		}
		names = append(names, v.heard[i].names...)
		if slices.Contains(r.value.names, v.name) {
			v.oldestOn[i] = v.name // askNodes clears this if it knows an older list
		}
	}
	slices.Sort(names)

	counted := len(v.ids)
	v.restriction, v.restrictsOthers = restriction{}, false
	for _, name := range slices.Compact(names) {
		if strings.HasPrefix(name, inheritedPrefix) {
			continue
		}
		for _, i := range v.judge(name) {
			if v.uncounted == nil {
				v.uncounted = make([]error, len(v.ids))
			}
			if v.uncounted[i] == nil {
				v.uncounted[i] = errOlderList
				counted--
			}
		}
	}
	v.refused = counted <= len(v.ids)/2
}

// judge notes what the named list means for this one, and returns the nodes whose votes must not
// count because of it.
func (v *listsView) judge(name string) []int {
	ids, parked := strings.CutPrefix(name, parkedPrefix)
	theirs := strings.Split(ids, ",")
	seen := sightings{half: (len(theirs) + 1) / 2}

	before, isOlder := v.older[name]
	var others, silentOthers []int
	isAhead, allIntact, intact := false, true, 0
	for i, h := range v.heard {
		at := slices.Index(h.names, name)
		isAhead = isAhead || at >= 0 && !slices.Contains(h.names[:at+1], v.name)
		if at >= 0 || slices.Contains(before.listedOn, i) {
			seen.listedOn = append(seen.listedOn, i)
			allIntact = allIntact && h.intact
		}
		hasTheirAddress := slices.Contains(theirs, v.ids[i])
		mayBeCopy := !hasTheirAddress && slices.Contains(h.names, inheritedPrefix+name)
		switch {
		case at >= 0 && !mayBeCopy || slices.Contains(before.ownOn, i):
			seen.ownOn = append(seen.ownOn, i)
			if h.intact {
				intact++
			}
		case hasTheirAddress:
		case h.silent:
			silentOthers = append(silentOthers, i)
		default:
			others = append(others, i)
		}
	}

	// Only the rest of a majority may come from nodes that are not theirs.
	surplus := indexes(len(v.ids))
	if rest := len(v.ids)/2 + 1 - seen.half; rest >= 0 {
		others = append(others, silentOthers...)
		surplus = others[min(rest, len(others)):]
	}

	switch {
	case parked && len(surplus) > 0:
		v.parks = append(v.parks, seen)
	case parked:
	case isAhead || isOlder && intact < seen.half && !allIntact:
		// The list may have lost its link to some nodes, so it has ended only when half lack it.
		v.older[name] = seen
		return surplus
	case isOlder:
		delete(v.older, name)
	case len(surplus) > 0:
		v.restrictsOthers = true
	}
	return nil
}
