// Package lease keeps a lease from its grant to its end. It renews the lease, tells the holder in time
// if it is lost, and releases it. It never waits for a key that another owner holds.
//
// # The parts
//
// A lease locks a key on a server for a term, and each renewal starts a new [Term]. The holder may rely
// on a little less than the term: its validity.
//
// A [Keeper] owns one lease. It alone calls the backend for that lease, one call at a time, so a release
// never overtakes a renewal. It has a timer, and no goroutine.
//
// A [Section] is one critical section under a lease. It lasts until it is unlocked or lost. There is no
// third state "doubtful", because every caller would have to handle it. Sections can have one lease in
// turn (a hand-over), or together if they only read (a [Cohort]).
//
// A [Pool] has the keepers of one backend, bounds their background work, and closes them.
//
// The user of this package queues the goroutines that want the same key. We call that queue the gate,
// and reach it through a section's [Seat], or a cohort's [Room].
//
// # The life of a lease
//
//	Pool.Keep       takes charge of a grant                           pool.go
//	Keeper.Begin    starts a section                                  keeper.go
//	  the timer     starts what is due                                timer.go
//	  a renewal     is sent, and a pure function plans the next       renew.go, plan.go
//	  a loss        ends the section; the release waits for Unlock    loss.go, reason.go
//	  no Unlock     is reported, and changes nothing                  forgotten.go
//	Section.Unlock  ends the section, and then the lease is           unlock.go
//	                released,                                         release.go
//	                or passed to the next section,                    handover.go
//	                or left locked for the rest of Policy.MinHold     minhold.go
//
// state.go lists the states of a lease, and the cause of each transition.
//
// [Section.Export] and [Pool.Close] end a section too. Export and MinHold park the lease: they ask the
// server to keep the key locked for a given time, without renewals.
//
// # Calls without an answer
//
// Only backend.ErrLost is a definite failure. After any other error the request may have arrived or
// not, so the keeper assumes the worst of both. The holder gains no validity from it, and the key may
// stay locked for as long as it asked. A renewal is then tried again until validity ends.
//
// Every change of state cancels a renewal in progress, and the outcome of that renewal is dropped. So
// Unlock waits only for the cancelled call to return, and then sends its release. The backend promises
// that the renewal takes effect before that release, or never.
//
// # Locking
//
// The mutex of a keeper also guards its sections and its cohort. Exported methods lock it. The others
// expect it locked, unless they lock it themselves. It is unlocked during each call of the backend and
// each wait, so the state has to be checked again afterwards.
//
// A Seat, a Room and a [Listener] are called with the mutex locked, and must not call back. Config.Observe
// and Config.Report are a user's code, and are called without it (report.go).
//
// A method with two contexts gets the caller's as ctx, which only decides what an error says. The other
// one, bound, ends the work. They differ since a release has to be sent even if ctx has ended.
package lease
