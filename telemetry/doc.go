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
//	acquire attempt  one Acquire of the backend, within it; distmutex.token
//	acquire batch    one AcquireBatch, within that of its first key; distmutex.keys is their number
//	wait             one Wait of the backend, within it; distmutex.token if it was granted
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
// # Metrics
//
//	distmutex.acquire.duration  histogram        s          outcome  Lock and TryLock, waits included
//	distmutex.acquire.attempts  histogram        {attempt}  outcome  attempts of each such call
//	distmutex.waiting           up-down counter  {caller}            Locks (not TryLocks) in progress
//	distmutex.held              up-down counter  {lock}              current holds
//	distmutex.hold.duration     histogram        s          reason   holds that have ended
//	distmutex.lost              counter          {lock}     reason   holds that did not end by Unlock
//	distmutex.renew.duration    histogram        s          outcome  attempts to renew
//	distmutex.renew.validity    histogram        1                   share of a term left when renewed
//	distmutex.release.duration  histogram        s          outcome  releases by Unlock and Close
//	distmutex.node.duration     histogram        s          node, operation, outcome
//	distmutex.node.aside        up-down counter  {node}     node     1 while a quorum has set it aside
//
// The attributes are distmutex.outcome, and error.type on failures;
// distmutex.reason, which is a mutex.Reason; distmutex.node; and
// distmutex.operation: acquire, renew, park or release. The key is left out unless
// [Options].KeyOnMetrics asks for it.
//
// distmutex.renew.validity is the early warning of a loss. With the default RenewEvery it is
// about 2/3, whatever the TTL is. A slow store and a process that pauses both lower it, and at 0
// the lock is lost. Readers count as holds, so distmutex.held can be above 1 for one key.
//
// The folder deploy has alert rules for Prometheus and a dashboard for Grafana.
//
// A batch counts as one attempt for each key that a group gets from it, and as one
// call of a node. Its outcome is its first failure, or else held if a key was refused.
//
// distmutex.lost starts at 0 for each reason, so that an alert sees the first loss.
// With KeyOnMetrics, or a global provider that is set later, it starts at the first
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
