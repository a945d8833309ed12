// Package backend is the contract between distmutex and a store of locks. A program that only takes
// locks needs little of it: it passes a [Backend] to package mutex.
//
// If your store has a conditional write, package [github.com/distmutex/distmutex/backend/cas] makes
// a complete backend from two methods. Otherwise implement what follows. Test either with package
// [github.com/distmutex/distmutex/conformance].
//
// # What is required
//
// A [Backend] has three verbs: it acquires, renews and releases a [Lease]. Each verb begins with
// [Lease.Validate]. [ReleaseAnswer] gives the answer of a Release that finds nothing to release.
//
// # What is optional
//
// Each of these interfaces is small, and has a fallback:
//
//   - [Waiter] waits for a key. Without it, package mutex polls.
//   - [TTLLimiter] sets a largest term. Without it, that is [MaxTTL].
//   - [Parker] keeps a key locked without renewals. Without it, package mutex renews the lease.
//   - [Batcher] acquires or probes many keys in one request. Without it, package mutex makes a call
//     for each key.
//   - [Inspector], [Describer] and [Lister] tell an operator who holds what. Without them, those
//     calls return errors.ErrUnsupported.
//   - [Revoker] takes a key from a holder that hangs, and [Transferrer] gives it to another
//     process. Without them, those calls return errors.ErrUnsupported.
//   - [Namer] names the server. Without it, telemetry has no metrics per node.
//   - [Closer] ends the backend's goroutines. Without it, [Close] does nothing.
//
// A backend tells the session of a key that it has lost by a [Receipt], and gets help with its parks by
// [RepeatPark] and [ReleaseAfterPark]. These and [WillWait] use the context of the call.
//
// # Errors
//
// [ErrHeld], [ErrLost] and an [*InvalidError] are definite answers ([IsDefinite]). After any other
// error the outcome is unknown, and the caller repeats the call or releases.
//
// A backend marks an error that is likely to pass by itself as [ErrUnavailable], and that of a
// server without room as [ErrFull]. Lock waits only for an end of the first kind, and gives up at
// an unmarked error. [WrapError] builds an [*Error] with the marks for the network and the context.
// An error may implement [TypedError] to name its kind in metrics.
//
// # Writing a layer
//
// A layer is a backend around a backend. [NewLayer] makes one from a function that maps keys and one
// that is called around every call, and [Wrap] stacks layers. [Resolve] finds what a stack offers.
//
// # Only for quorums
//
// [QuorumError] and [NodeState] describe the nodes of package
// [github.com/distmutex/distmutex/backend/quorum]. A node may also have the methods Identity,
// Clock, Quarantined, Queues and Shares. They are plumbing between a quorum and its nodes: programs
// do not call them, and other backends do not need them.
package backend
