package sim

import "time"

// Verb is how a step gets its lock.
type Verb int

const (
	Hold Verb = iota
	Lock
	TryLock
	Do
	Close // closes the session, and opens another
	Slots // takes slots of a semaphore
	Group // takes several keys at once
	Job   // calls TryDo with MinHold, so that only one client runs the job
	Lead
	Give   // exports the hold to another client
	Revoke // revokes the hold of another client
	Read
	TryRead
	ReadDo
	RevokeReaders
	numVerbs
)

// Step is one thing that a client does.
type Step struct {
	Verb Verb

	// Key is the lock's number. For Slots it is the number of slots, and for Group it selects the
	// first key. Job and Lead ignore it.
	Key int

	Pause time.Duration // the wait before the step

	// Timeout limits the wait for the lock. It can expire at any moment, so it also tests
	// cancellation.
	Timeout time.Duration

	Writes int           // how often the step writes to the resource
	Work   time.Duration // the wait before each write
	Stop   time.Duration // the wait between the last check of the hold and the last write
	Keep   bool          // the step keeps the lock until the hold ends by itself
	Hasty  bool          // the step unlocks with a context that has ended
}

func (p *Plan) drawProgram(r *randStream) []Step {
	var all []Step
	for range 2 + r.intN(5) {
		all = append(all, p.drawStep(r))
	}
	return all
}

func (p *Plan) drawStep(r *randStream) Step {
	s := Step{
		Verb:    []Verb{Hold, Hold, Lock, Lock, TryLock, Do}[r.intN(6)],
		Pause:   r.below(60 * ms),
		Timeout: r.between(20*ms, 500*ms),
		Writes:  1 + r.intN(3),
		Work:    r.below(30 * ms),
		Keep:    r.percent(8),
		Hasty:   r.percent(10),
	}
	switch {
	case r.percent(25):
		s.Key = 1
	case r.percent(4):
		s.Verb = Close
	}
	if r.percent(20) {
		s.Work = r.below(p.TTL)
	}
	if r.percent(15) {
		s.Stop = r.below(3 * p.TTL)
	}
	if r.percent(20) {
		s.Timeout = r.below(30 * ms)
	}
	return s
}
