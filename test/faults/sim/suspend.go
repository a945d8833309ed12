package sim

import (
	"fmt"
	"reflect"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/mutex"
)

// suspension is a time for which a client's machine was suspended.
type suspension struct{ at, by time.Duration }

// suspend simulates a suspension of the client's machine. In a real suspension the nodes' clocks
// keep running, while the machine's monotonic clock stops, and with it all of the library's timers.
//
// A synctest bubble has only one clock, so suspend simulates what the suspended machine sees: no
// time passes, its locks on the nodes expire earlier by the length of the suspension, and its
// kernel reports that length. The other clocks need no change, since only these effects matter when
// exclusion is measured by the client's own clock.
//
// To let the other clients run meanwhile, a Sleep fault also pauses the process for Fault.For, as a
// Stop fault does.
func (c *client) suspend(by time.Duration) {
	c.mu.Lock()
	c.suspensions = append(c.suspensions, suspension{c.w.now(), by})
	c.mu.Unlock()
	for _, n := range c.w.nodes {
		n.shortenLocksOf(c.id, by)
	}
	c.w.log.deductSuspension(c.id, by)
}

// suspendedSince returns how long the machine has been suspended since an instant.
func (c *client) suspendedSince(since time.Duration) (d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.suspensions {
		if n.at > since {
			d += n.by
		}
	}
	return d
}

// replaceClock makes the session read its suspended time from the simulated machine instead of the
// kernel. It uses reflection, because package mutex deliberately has no option for this.
func (c *client) replaceClock(s *mutex.Session) {
	(*clock.Clock)(unexportedField(reflect.ValueOf(s), "clock").UnsafePointer()).Simulate(func() time.Duration { return c.suspendedSince(-1) })
}

// useDeterministicOwners makes the session's lease owners deterministic, with a separate random
// stream for each key. With a single stream, Go's scheduler would decide which semaphore slot gets
// which owner. That would change the run, since jitter depends on the owner.
func (c *client) useDeterministicOwners(s *mutex.Session) {
	acquirer := unexportedField(reflect.ValueOf(s), "acquirer")
	*(*func(string) string)(unexportedField(acquirer, "ownerFor").Addr().UnsafePointer()) = func(key string) string {
		c.mu.Lock()
		defer c.mu.Unlock()
		k := keyOf(key)
		c.ownersDrawn[k]++
		r := newRandStream(c.w.plan.Seed, 20, c.id, k, c.ownersDrawn[k])
		return fmt.Sprintf("%08x-%d-%d-%d", r.intN(1<<31), c.id, k, c.ownersDrawn[k])
	}
}

// staggerBatchRequests delays the quorum's request for each key of a batch by a different time, so
// that their order is deterministic.
func (c *client) staggerBatchRequests() {
	*(*func(string))(unexportedField(reflect.ValueOf(c.nodes), "beforeRequest").Addr().UnsafePointer()) = c.staggerByKey
}

// unexportedField returns an unexported field of the struct that v points to. The compiler can't
// catch a renamed field here, so unexportedField panics with instructions if the field is missing.
func unexportedField(v reflect.Value, name string) reflect.Value {
	f := v.Elem().FieldByName(name)
	if !f.IsValid() {
		panic(fmt.Sprintf("sim: %v has no field %q: use its new name in suspend.go", v.Type(), name))
	}
	return f
}

// shortenLocksOf makes a client's locks end earlier by the given time.
func (n *node) shortenLocksOf(client int, by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for i := range n.data {
		l, passed := &n.data[i], time.Duration(float64(by)*n.clockRate)
		if shortenReaderTerms(l, client, passed); l.Holder != noOwner && l.Holder.client == client {
			l.Ends -= passed
			if l.IsParked() {
				l.Park.Ends -= passed
				l.Park.TermEnds -= passed
			}
		}
	}
	n.save()
}

// deductSuspension moves the recorded end times of the client's leases and holds earlier by the
// length of a suspension.
func (l *ledger) deductSuspension(client int, by time.Duration) {
	l.mu.Lock()
	for _, a := range l.attempts {
		if a.client == client {
			a.validityEnd -= by
			a.parkedUntil -= by
		}
	}
	for _, h := range l.holds {
		if h.client == client && l.w.now() < h.grantedAt+h.minHold {
			h.minHold -= by
		}
	}
	l.mu.Unlock()
	l.event("client", client, "slept for "+roundToMicros(by).String())
}

// reliableUntil returns until when a holder that watches only its context could rely on the hold.
// That is normally the current time. But after a suspension the hold may have expired before its
// context ends, and then the result is the time of that expiry.
func (h *hold) reliableUntil() time.Time {
	now := h.w.now()
	if h.w.clients[h.client].suspendedSince(h.start) > 0 {
		now = min(now, h.validUntil())
	}
	return h.w.begun.Add(now)
}
