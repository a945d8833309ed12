package sim

import "time"

// Verb is how a step gets its lock.
type Verb int

const (
	Hold Verb = iota
	Lock
	TryLock
	Do
	Close // the session, and go on with another
	Slots // of a semaphore
	Group // several keys at once
	Job   // by TryDo with MinHold: for one of all clients
	Lead
	Give   // the hold to another client
	Revoke // the hold of another client
	Read
	TryRead
	ReadDo
	RevokeReaders
	numVerbs
)

// Step is one thing that a client does.
type Step struct {
	Verb    Verb
	Key     int           // of Slots: how many; of Group: with which key it begins; of a Job or Lead: none
	Pause   time.Duration // before
	Timeout time.Duration // after which it gives up; so it also cancels at any moment
	Writes  int           // how often it uses the resource
	Work    time.Duration // before each write
	Stop    time.Duration // between the check and the use of the last write
	Keep    bool          // it does not unlock: the hold ends as it may
	Hasty   bool          // it unlocks with a context that has ended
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
