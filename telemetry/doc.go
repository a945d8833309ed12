// Package telemetry reports which locks are waited for, held and lost, as
// OpenTelemetry spans and metrics ([Instrumentation]) and as log records ([Log]).
//
// Both are layers over a backend. A session finds the layer in its backend and
// sends it events, so nothing else has to be connected.
//
//	tel, err := telemetry.New(nil)
//	...
//	m, err := mutex.New(backend.Wrap(b, tel.Middleware, telemetry.Log(nil)), "report", nil)
//
// Above a retry.Middleware the layer sees a repeated call once; below it, each
// repetition is a call of its own.
//
// # Spans
//
// All spans are INTERNAL and have distmutex.key and distmutex.outcome. Those of a reader
// have distmutex.reader, and no token.
//
//	acquire lock     all of Lock or TryLock; distmutex.try, .attempts, .token
//	hold lock        from the grant to the end, beside it; distmutex.token, .reason
//	acquire attempt  one Acquire of the backend, within acquire lock; distmutex.token
//	acquire batch    one AcquireBatch, within that of its first key; distmutex.keys is their number
//	wait             one Wait of the backend, or a wait without one; distmutex.token if it was granted
//	renew lock       one renewal, a trace of its own; linked to the acquire lock; distmutex.token
//	release lock     the release by Unlock or Close; linked likewise; distmutex.token
//	revoke lock      all of Session.Revoke; distmutex.token
//	park attempt     a Park of the backend that is no part of a renewal; distmutex.token
//	release attempt  a background release, of a late grant or a lost lease
//
// An outcome is ok, hint (of a wait: try now), held, lost, canceled, deadline,
// closed, invalid, unsupported (of a park or batch), the type of a [backend.TypedError]
// (late, unreachable), or unknown. A failed span has the status Error with the
// error's text, and repeats the outcome as error.type. Contention is not a
// failure: that covers a refused attempt or TryLock, and a Lock whose context
// ended while another owner held the lock. Errors are not recorded as span events,
// since the caller gets them.
//
// distmutex.cause tells the lock from the store. It is blocked if a Lock gave up waiting for a
// holder; tries and candidates for leader expect one, and are never blocked. It is unavailable
// after [backend.ErrUnavailable], and if the store did not answer in time.
//
// The span of a hold fails if the lock is lost. It is a child of the caller's span, or else of
// acquire lock, and never the parent of the caller's own spans. A leader has none. A semaphore
// has one for all slots, and its acquire lock shows only the first call and one wait.
//
// # From a waiter to its holder
//
// A Lock that waited, and each refused attempt, has distmutex.holder.token: the token of the first
// hold in its way. The acquire lock of that hold has the same number as distmutex.token, or after
// a hand-over as distmutex.lease.token. If the holder uses the same Instrumentation, the Lock or
// TryLock also links to that span.
//
// No request is made to find the holder, which has these limits:
//
//   - Callers behind another goroutine name the hold that last refused their session. The lock may
//     have changed hands since.
//   - There is no token for readers, for other processes under fencing.Middleware, or for a caller
//     that joined the store's queue without a refusal, as in a tight loop.
//   - A hold of several slots shows the token of one of them.
//
// # Metrics
//
//	distmutex.acquire.duration  histogram        s          outcome  Lock and TryLock, waits included
//	distmutex.acquire.attempts  histogram        {attempt}  outcome  attempts of each such call
//	distmutex.waiting           up-down counter  {caller}            Locks (not TryLocks) in progress
//	distmutex.held              up-down counter  {lock}              current holds
//	distmutex.hold.duration     histogram        s          reason   holds that have ended
//	distmutex.lost              counter          {lock}     reason   holds that did not end by Unlock
//	distmutex.failures          counter          {call}     operation, cause
//	distmutex.stall.duration    histogram        s                   age of the stall, for each blocked Lock
//	distmutex.renew.duration    histogram        s          outcome  attempts to renew
//	distmutex.renew.validity    histogram        1                   share of a term left when renewed
//	distmutex.release.duration  histogram        s          outcome  releases by Unlock and Close
//	distmutex.node.duration     histogram        s          node, operation, outcome
//	distmutex.node.aside        up-down counter  {node}     node     1 while a quorum has set it aside
//
// The attributes are distmutex.outcome, and error.type on failures;
// distmutex.cause, also on distmutex.acquire.duration;
// distmutex.reason, which is a mutex.Reason; distmutex.node; and
// distmutex.operation: acquire, renew, park or release. The key is left out unless
// [Options].KeyOnMetrics asks for it.
//
// distmutex.renew.validity is the early warning of a loss. With the default RenewEvery it is
// about 2/3, whatever the TTL is. A slow store and a process that pauses both lower it, and at 0
// the lock is lost. Readers count as holds, so distmutex.held can be above 1 for one key.
//
// distmutex.failures counts the Locks, renewals and releases that have a distmutex.cause, and
// with the cause other those that failed otherwise and were not canceled.
//
// A stall is a series of blocked Locks of one key. It ends when the process gets the lock or sees
// another holder's token, and after ten minutes without such a Lock: 90 seconds for a semaphore, or
// if the holder has no token. So it stays short while a lock is only busy, unless the session spends
// minutes in the store's queue. A caller that never gives up shows only in distmutex.waiting.
//
// The folder deploy has alert rules for Prometheus and a dashboard for Grafana.
//
// A batch counts as one attempt for each key that a group gets from it, and as one
// call of a node. Its outcome is its first failure, or else held if a key was refused.
//
// All series of distmutex.lost and distmutex.failures start at 0, so that an alert sees the first.
// With KeyOnMetrics, or a global provider that is set later, they start at the first
// Lock.
//
// # Nodes
//
// The layer treats a [backend.Namer] as a node: it puts distmutex.node on its spans
// and records distmutex.node.duration. Wrap both a quorum and each of its nodes:
//
//	for i, n := range nodes {
//		nodes[i] = tel.Middleware(n)
//	}
//	q, err := quorum.New(nodes, &quorum.Options{OnNode: tel.OnNode})
//	...
//	b := tel.Middleware(q)
//
// redis.NewQuorum and redis.Open wrap the nodes with these options:
//
//	&redis.Options{Node: tel.Middleware, Quorum: quorum.Options{OnNode: tel.OnNode}}
//
// The calls of nodes are then spans within those of the quorum: acquire attempt,
// renew attempt, park attempt, release attempt and wait.
//
// # What is exported
//
// The owner of a lease is never exported, since anybody could release the lease with
// it. The key appears on spans, in logs and in errors. A key or other text that
// is not valid UTF-8 appears with Go's escapes, such as \xff.
//
// While nothing records (no SDK is installed, or noop providers are given) the
// layer passes calls on and allocates nothing.
package telemetry
