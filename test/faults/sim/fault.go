package sim

import "time"

// FaultKind says what a Fault does.
type FaultKind int

const (
	Cut    FaultKind = iota // messages between some clients and some nodes do not arrive
	Lag                     // a node, or the way to it, is slow
	Refuse                  // a client's connections to a node fail at once
	Detour                  // messages between a client and a node take longer
	Freeze                  // a node pauses, and then handles all requests that came meanwhile
	Stop                    // a client process does nothing for a while
	Die                     // a client process ends
	Sleep                   // a client's machine is suspended: see suspend
	Crash                   // a node ends and comes back with its data
	Wipe                    // a node ends and comes back without its data
	Rewind                  // a node ends and comes back with slightly older data
	Flush                   // a node forgets all it has while it runs
	Leap                    // a node's clock jumps
	Steal                   // somebody deletes a lock by hand
	numFaultKinds
)

// Way selects the messages that a Cut stops, or a Detour delays.
type Way int

const (
	Both Way = iota
	Requests
	Replies
)

// Fault is one scheduled fault of a plan.
type Fault struct {
	Kind    FaultKind
	At, For time.Duration
	Node    int
	Client  int
	Clients uint          // for a Cut, the bit set of the affected clients
	Nodes   uint          // for a Cut, the bit set of the affected nodes
	Way     Way           // for a Cut or a Detour, the affected direction
	By      time.Duration // the amount of a Lag, a Detour, a Sleep, a Rewind or a Leap
	Key     int           // the lock that a Steal deletes

	// Lurks delays a node's fault beyond At, until a moment when the fault is likely to matter.
	// That is when the node has just granted a lock to one client, while another node holds the
	// same lock for a different client.
	Lurks bool
}

// drawFault draws a fault that is allowed in every mode.
func (p *Plan) drawFault(r *randStream) Fault {
	f := Fault{
		Kind:   []FaultKind{Cut, Cut, Cut, Lag, Freeze, Stop, Stop, Crash, Crash, Die}[r.intN(10)],
		At:     r.below(faultsEnd * 3 / 4),
		For:    r.below(400 * ms),
		Node:   r.intN(len(p.Nodes)),
		Client: r.intN(len(p.Clients)),
	}
	switch f.Kind {
	case Cut:
		f.Clients, f.Nodes = r.subset(len(p.Clients), 50), r.subset(len(p.Nodes), 40)
		f.Way = []Way{Both, Both, Requests, Replies}[r.intN(4)]
	case Lag:
		f.By = r.below(p.TTL / 2)
	case Die:
		if f.Client == 0 || r.percent(50) {
			f.Kind = Stop // at least one client must stay alive
		}
	}
	if f.Kind == Stop && r.percent(40) {
		f.For = p.TTL + r.below(p.TTL)
	}
	f.For = min(f.For, faultsEnd-f.At)
	return f
}

// drawModeFaults draws the faults that are specific to the plan's mode.
func (p *Plan) drawModeFaults(r *randStream) (all []Fault) {
	for range 1 + r.intN(4) {
		f := Fault{At: r.below(faultsEnd * 3 / 4), For: r.below(100 * ms), Node: r.intN(len(p.Nodes))}
		switch {
		case p.Mode == Amnesia || p.Wild == Forgetful:
			f.Kind = []FaultKind{Wipe, Wipe, Rewind, Flush}[r.intN(4)]
			f.By = r.below(300 * ms)
		case p.Mode == Jump:
			f.Kind, f.By = Leap, time.Hour
			return append(all, f)
		case p.Wild == Jumping:
			f.Kind, f.By = Leap, r.below(p.TTL)
			if r.percent(30) {
				f.By = time.Hour
			}
		case p.Wild == Stealing:
			f.Kind, f.Key = Steal, r.intN(numSingleKeys)
		default:
			return nil
		}
		all = append(all, f)
	}
	return all
}

var kindNames = [numFaultKinds]string{"cut", "lag", "refuse", "detour", "freeze", "stop", "die", "sleep", "crash", "wipe", "rewind", "flush", "leap", "steal"}

func (k FaultKind) String() string { return kindNames[k] }
