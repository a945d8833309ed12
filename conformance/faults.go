package conformance

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Faults are what a harness can do to the store, and to the network between a client and the
// store. Package [github.com/distmutex/distmutex/conformance/faultnet] provides the network's
// faults for any backend that uses TCP.
//
// Each fault is optional. The suite checks the laws under those that a harness offers, and the
// report names the others. Cases that use faults run one at a time. The client b is a value that
// New or Peer returned. After each fault, the clients have to work again within 40 s, or ten
// minutes of virtual time. After a lost reply they have 5 s, or a quarter of a MaxTTL below 20 s,
// since the case's leases run on.
//
// The network's faults find these mistakes:
//
//	LoseReply   a repeated verb has another effect or answer than one verb
//	Hold        a call outlasts its context; a late Renew or Release hits the next holder
//	Delay       a write arrives after its owner's Release, and locks the key again
//	Slow        a slow reply shortens a lease; with Hold, a cas store reads the client's clock
//	Disconnect  an error lacks ErrUnavailable, so Lock gives up; a lease ends with its connection
//	CutOff      a row stays locked when a client dies in the middle of a verb
//	Pause       silence is taken for an answer
//
// From outside, a fault that the backend tolerates looks like one that does nothing. So a fault
// must fail t if it can't do what it says.
type Faults struct {
	// LoseReply lets the store carry out b's next request for the lease, and loses the reply. If b
	// has several servers, it may lose one reply from each. lost reports whether a reply was lost.
	// If it returns false, the case fails.
	LoseReply func(t testing.TB, b backend.Backend, l backend.Lease) (lost func() bool)

	// Hold holds back all of b's requests until deliver is called. The requests must then reach the
	// store in order, even if their calls have returned: if they were dropped, the case would check
	// nothing. Hold requires a Peer, whose requests still pass.
	Hold func(t testing.TB, b backend.Backend) (deliver func())

	// Delay holds back b's next request for the lease until deliver is called. b gets no answer to
	// that request, but its later requests reach the store, as if on another connection. deliver
	// reports whether a request was held back. If it returns false, the case fails. Delay requires
	// a Peer.
	//
	// A case may call Delay several times for one client, each time for another lease, before it
	// calls any deliver. Each call holds back one more request.
	Delay func(t testing.TB, b backend.Backend, l backend.Lease) (deliver func() bool)

	// CutOff stops b in the middle of a call, as if its machine lost power. After b has had the
	// given number of answers, all its traffic is dropped, and the store is not told. cut reports
	// whether an answer was dropped. CutOff requires a Peer, and b is not used again.
	CutOff func(t testing.TB, b backend.Backend, answers int) (cut func() bool)

	// Pause stops the store for all clients, as SIGSTOP does, until resume is called.
	Pause func(t testing.TB, b backend.Backend) (resume func())

	// Minority kills or freezes as many nodes as the backend claims to tolerate, until heal is
	// called.
	Minority func(t testing.TB, b backend.Backend) (heal func())

	// Crash kills as much of the store as the backend claims to tolerate without losing a lease:
	// a server that has its data on disk, or a minority of the nodes. restart starts it again.
	Crash func(t testing.TB, b backend.Backend) (restart func())

	// Forget restarts servers without their data: as many as the backend claims to tolerate while
	// its tokens keep increasing. Leases may be lost.
	Forget func(t testing.TB, b backend.Backend)

	// MoveClock shifts the store's clock by the given duration. It does so on as many servers as
	// the backend claims to tolerate while its tokens keep increasing. To make the longest terms
	// and parks expire, the suite moves the clock ahead by up to 32 days, and back again. If leases
	// don't follow that clock, as in a quorum or on a monotonic clock, those cases don't apply.
	// The report says so, since a backend that goes by its clients' clocks looks the same.
	//
	// One way to write it is to keep an offset in the test's store, which the backend's scripts or
	// statements add whenever they read the server's clock.
	MoveClock func(t testing.TB, b backend.Backend, by time.Duration)

	// NotApplicable names faults that can't happen to the backend, such as "Minority" for a single
	// server. The report names them, and does not count their cases as missed. "LoseReply" also
	// covers LoseReplyAfter and Disconnect, "Delay" also covers DelayAfter, and "Hold" also covers
	// Slow.
	NotApplicable []string

	// LoseReplyAfter is like LoseReply, for calls that send several requests: b gets the given
	// number of answers, and the next answer is lost. Calling lost ends the fault.
	LoseReplyAfter func(t testing.TB, b backend.Backend, answers int) (lost func() bool)

	// DelayAfter is like Delay, for calls that send several requests: b gets the given number of
	// answers, and its next request is kept back. Calling deliver ends the fault. DelayAfter
	// requires a Peer.
	DelayAfter func(t testing.TB, b backend.Backend, answers int) (deliver func() bool)

	// Slow delays each answer to b by the given duration, until restore is called. Requests arrive
	// at once. Slow requires a Peer.
	Slow func(t testing.TB, b backend.Backend, by time.Duration) (restore func())

	// Disconnect breaks b's connections, and each new one, until reconnect is called. b sees the
	// errors that a stopped server causes, and has to mark them as backend.ErrUnavailable. With a
	// Peer, one case keeps b disconnected for 10 s, during which b's lease has to last.
	Disconnect func(t testing.TB, b backend.Backend) (reconnect func())

	// Deny makes the store answer b with a permanent error, such as a missing permission, until
	// allow is called. It may affect the other clients too. b may mark that error as
	// backend.ErrUnavailable for 40 s at most.
	Deny func(t testing.TB, b backend.Backend) (allow func())
}
