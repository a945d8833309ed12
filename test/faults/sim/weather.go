package sim

import "time"

// isCut reports whether messages in one direction between a client and a node get lost now. A dead
// client's messages always get lost.
func (w *world) isCut(client, node int, way Way, now time.Duration) bool {
	if now >= w.diesAt(client) {
		return true
	}
	for _, f := range w.plan.Faults {
		if f.Kind == Cut && f.activeAt(now) && f.Clients>>client&1 == 1 && f.Nodes>>node&1 == 1 && f.affects(way) {
			return true
		}
	}
	return false
}

// stops reports whether the fault pauses the client's process. That is true of Sleep as well as
// Stop, because a machine freezes its processes for a while before and after a suspension.
func (f *Fault) stops(client int) bool {
	return (f.Kind == Stop || f.Kind == Sleep) && f.Client == client
}

func (f *Fault) activeAt(now time.Duration) bool { return f.At <= now && now < f.At+f.For }

// faultEnd returns the latest end of the active faults that match the predicate, or zero if there
// are none.
func (w *world) faultEnd(now time.Duration, is func(*Fault) bool) (end time.Duration) {
	for i := range w.plan.Faults {
		if f := &w.plan.Faults[i]; is(f) && f.activeAt(now) {
			end = max(end, f.At+f.For)
		}
	}
	return end
}

// frozenUntil returns when the node thaws, or zero if it is not frozen now.
func (w *world) frozenUntil(node int, now time.Duration) time.Duration {
	return w.faultEnd(now, func(f *Fault) bool { return f.Kind == Freeze && f.Node == node })
}

// clientStoppedUntil returns when the client's current stop ends, or zero if it is not stopped now.
func (w *world) clientStoppedUntil(client int, now time.Duration) time.Duration {
	return w.faultEnd(now, func(f *Fault) bool { return f.stops(client) })
}

// resumesAt returns when the client runs again, even if several stops follow each other.
func (w *world) resumesAt(client int, now time.Duration) time.Duration {
	for {
		wake := w.clientStoppedUntil(client, now)
		if wake <= now {
			return now
		}
		now = wake
	}
}

// lag returns the extra time that the node's messages take now.
func (w *world) lag(node int, now time.Duration) (by time.Duration) {
	for _, f := range w.plan.Faults {
		if f.Kind == Lag && f.Node == node && f.activeAt(now) {
			by = max(by, f.By)
		}
	}
	return by
}

// refuses reports whether the client can't connect to the node now.
func (w *world) refuses(client, node int, now time.Duration) bool {
	return w.faultEnd(now, func(f *Fault) bool { return f.Kind == Refuse && f.isOnLink(client, node) }) > now
}

// extraLinkDelay returns the extra time that a message between the client and the node takes now.
func (w *world) extraLinkDelay(client, node int, way Way, now time.Duration) (by time.Duration) {
	for _, f := range w.plan.Faults {
		if f.Kind == Detour && f.isOnLink(client, node) && f.affects(way) && f.activeAt(now) {
			by += f.By
		}
	}
	return by
}

func (f *Fault) isOnLink(client, node int) bool { return f.Client == client && f.Node == node }

func (f *Fault) affects(way Way) bool { return f.Way == Both || f.Way == way }

// diesAt returns when the client dies, or a time far in the future if it never does.
func (w *world) diesAt(client int) time.Duration {
	at := 1000 * day
	for _, f := range w.plan.Faults {
		if f.Kind == Die && f.Client == client {
			at = min(at, f.At)
		}
	}
	return at
}

// wasStopped reports whether the client was stopped at any time between two instants.
func (w *world) wasStopped(client int, from, to time.Duration) bool {
	for _, f := range w.plan.Faults {
		if f.stops(client) && f.At <= to && from <= f.At+f.For {
			return true
		}
	}
	return false
}
