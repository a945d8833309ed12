// Package lease keeps a lease from its grant to its end. It renews the lease, tells the holder in
// time if it is lost, and releases it. It never waits for a key that another owner holds.
//
// # The parts
//
// A lease locks a key on a server for a term, and each renewal starts a new [Term]. The holder may
// rely on a little less than the term: its validity.
//
// A [Manager] owns one lease. It alone calls the backend for that lease, one call at a time, so a
// release never overtakes a renewal. It has a timer, and no goroutine.
//
// A [Hold] is one critical section under a lease. It lasts until it is unlocked or lost. There is
// no third state "doubtful", because every caller would have to handle it. Holds can have one lease
// in turn (a hand-over), or together if they only read (a [ReaderGroup]).
//
// A [Pool] has the managers of one backend, bounds their background work, and closes them.
//
// A hold is provisional while no caller has got it yet, as when more keys are still being locked. A
// lease lingers while it waits for another hold after an Unlock. To discard a lease is to have the
// pool release it in the background. To park a lease is to ask the server to keep the key locked
// for a given time, without renewals.
//
// The user of this package has a local lock for each key, for which its other goroutines wait. This
// package reaches it through [HoldCallbacks] and [ReaderCallbacks]. The public mutex.Hold wraps a
// Hold.
//
// # The life of a lease
//
//	Pool.Keep       takes charge of a grant                           pool.go
//	Manager.Begin   starts a hold                                     manager.go
//	  the timer     starts what is due                                timer.go
//	  a renewal     is sent, and the next is planned                  renew.go, plan.go
//	  a loss        ends the hold; the release waits for Unlock       loss.go
//	  no Unlock     is reported, and changes nothing                  forgotten.go
//	Hold.Run        notes code that must not lose its key to Close    running.go
//	Hold.SetEnd     keeps the key locked until a fixed time           fixed_end.go
//	Hold.Unlock     ends the hold, and then the lease is              unlock.go
//	                released, if need be in several attempts,         release.go
//	                or passed to the next hold,                       handover.go
//	                or left locked for the rest of Policy.MinHold     minhold.go
//
// state.go lists the states of a lease, and the cause of each transition.
//
// [Hold.Export] and [Pool.Close] end a hold too. Export and MinHold park the lease.
//
// # Calls without an answer
//
// Only backend.ErrLost is a definite failure. After any other error the request may have arrived or
// not, so the manager assumes the worst of both. The holder gains no validity from it, and the key
// may stay locked for as long as it asked. A renewal is then tried again until validity ends.
//
// Every change of state cancels a renewal in progress, and the outcome of that renewal is dropped.
// So Unlock waits only for the cancelled call to return, and then sends its release. The backend
// promises that the renewal takes effect before that release, or never.
//
// # Locking
//
// The mutex of a manager also guards its holds and its reader group. Exported methods lock the
// mutex. Other methods expect it locked, unless they lock it themselves. The mutex is unlocked
// during each call of the backend and each wait, so the state has to be checked again afterwards.
//
// The callbacks and a [Listener] are called with the mutex locked, and must not call back.
// Config.Observe and Config.Report are a user's code, and are called with the mutex unlocked
// (report.go).
//
// A method with two contexts gets the caller's as ctx, which only decides what an error says. The
// other context, bound, ends the work. They differ since a release has to be sent even if ctx has
// ended.
package lease
