package quorum

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// maxFailures is the number of failures in a row after which a node is set aside.
const maxFailures = 3

// maxPingInterval is the time between the pings of a node that has been failing for long. Each ping
// may cost a dial, and a line in the log of a client library.
const maxPingInterval = time.Second

// health tracks whether a node answers, and whether it is quarantined.
//
// A node that does not answer is set aside. It gets one request now and then, the ping, and all
// other requests fail without being sent. So a frozen node costs no time, goroutines or
// connections.
type health struct {
	node *node

	mu           sync.Mutex
	inFlight     int
	failures     int       // the number of failures since the last answer
	failingSince time.Time // when the node first failed after its last answer

	// silentSince is when the quorum began to wait for the node's next answer. It is zero if no
	// request is waiting.
	silentSince time.Time

	answeredAt time.Time // when the last answer came

	// latency is the duration of the last answered request, or half of the previous latency if that
	// is more.
	latency time.Duration

	pinging  bool      // a ping is running
	pingedAt time.Time // when the last ping was sent
	lastErr  error     // the last failure

	reportedAside      bool // OnNode was last told that the node is not used
	reportedQuarantine bool // OnNode was told of a quarantine since the node was last in use

	quarantine     error     // why the node is quarantined; nil if it is not
	quarantineEnds time.Time // when the quarantine ends; in the past if unknown

	// needsRecheck is set if the node is a Guard and has failed since setQuarantine, so that it may
	// have restarted.
	needsRecheck bool

	checkedAt time.Time // when the last recheck began

	identityFailures int   // calls of Identity in a row that failed, or named another node's server
	identityErr      error // the last error from Identity
}

func (h *health) isSetAsideLocked(now time.Time) bool {
	return h.failures >= maxFailures || h.silenceLeftLocked(now) < 0
}

// silenceLeftLocked returns how much longer the node may stay silent before it is set aside. The
// result is negative once that time is over. A distant node is allowed four times its latency,
// since a request may first have to open a connection and load a script.
func (h *health) silenceLeftLocked(now time.Time) time.Duration {
	q := h.node.q
	limit := min(max(q.silenceLimit(), 4*h.latency), q.opts.NodeTimeout)
	if h.node.server.identifier != nil && h.answeredAt.IsZero() {
		// The first votes begin while checkServers still asks this node. They may need it, so don't
		// take it for silent before its distance is known.
		limit = q.opts.NodeTimeout
	}
	if h.silentSince.IsZero() {
		return limit
	}
	return limit - now.Sub(h.silentSince)
}

// votesCountLocked reports whether the node's answers to Acquire count.
func (h *health) votesCountLocked() bool {
	return h.quarantine == nil && h.identityFailures < maxFailures
}

func (h *health) usableLocked(now time.Time) bool {
	return h.votesCountLocked() && !h.isSetAsideLocked(now)
}

// healthState is a snapshot of a node's health.
type healthState struct {
	aside       bool
	silenceLeft time.Duration // how much longer the node may stay silent
	usable      bool          // the node is not set aside, and its answers count
	answering   bool          // the node is not set aside, and its last request did not fail
	answeredAt  time.Time     // when the last answer came
	lastErr     error         // the last failure since answeredAt
}

func (h *health) stateAt(now time.Time) healthState {
	h.mu.Lock()
	defer h.mu.Unlock()
	aside := h.isSetAsideLocked(now)
	return healthState{
		aside:       aside,
		silenceLeft: h.silenceLeftLocked(now),
		usable:      h.usableLocked(now),
		answering:   !aside && h.failures == 0,
		answeredAt:  h.answeredAt,
		lastErr:     h.lastErr,
	}
}

// unlockAndReport unlocks mu, and calls OnNode if the node has gone out of use, has turned out to
// be quarantined, or has come back. out says whether the node is out of use now. A node is not
// reported as back while it may be quarantined, since an operator would then restart the next node
// too early.
func (h *health) unlockAndReport(out bool) {
	if h.reportedAside && h.needsRecheck {
		out = true
	}
	state := backend.NodeState{Name: h.node.name, Aside: out, Err: h.lastErr}
	quarantined := false
	if out && state.Err == nil {
		state.Err = cmp.Or(h.quarantine, h.identityErr)
		quarantined = h.quarantine != nil
	}
	changed := out != h.reportedAside
	newReason := h.reportedAside && quarantined && !h.reportedQuarantine
	h.reportedAside = out
	h.reportedQuarantine = out && (quarantined || h.reportedQuarantine)
	h.mu.Unlock()

	onNode := h.node.q.opts.OnNode
	if onNode == nil {
		return
	}
	// If a node that is already out of use now has a different reason, first report it as back, and
	// then as out of use again. Observers count the transitions, so Aside has to alternate between
	// true and false.
	if newReason {
		onNode(backend.NodeState{Name: h.node.name, Err: state.Err})
	}
	if changed || newReason {
		onNode(state)
	}
}

// mayAsk reports whether the node is in use. If the node is set aside, mayAsk reports that to
// OnNode.
func (h *health) mayAsk(now time.Time) bool {
	h.mu.Lock()
	aside := h.isSetAsideLocked(now)
	h.unlockAndReport(h.reportedAside || aside)
	return !aside
}

// startPing reports whether it is time to ping a node that is set aside, that is, to let one
// request through as a health check. If so, the caller must call endPing.
func (h *health) startPing(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pinging || h.untilPingLocked(now) > 0 {
		return false
	}
	h.pinging = true
	h.pingedAt = now
	return true
}

// untilPingLocked returns how long it is until the next ping is due. Pings back off: the interval
// is a quarter of how long the node had been failing when it was last pinged. So a quick restart is
// noticed soon, and a long outage causes few pings.
func (h *health) untilPingLocked(now time.Time) time.Duration {
	pause := h.node.q.silenceLimit()
	if h.failures > 0 {
		failing := h.pingedAt.Sub(h.failingSince)
		pause = max(pause, min(failing/4, maxPingInterval))
	}
	return h.pingedAt.Add(pause).Sub(now)
}

// paceResend returns how long the caller has to wait before it resends requests to the node. If the
// result is zero, the caller resends them now. For a node that is set aside, paceResend records
// that resend as a ping, which delays the next ping.
func (h *health) paceResend(now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.isSetAsideLocked(now) {
		return 0
	}
	if left := h.untilPingLocked(now); left > 0 {
		return left
	}
	h.pingedAt = now
	return 0
}

func (h *health) endPing() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pinging = false
}

// beginRequest counts a request. The caller must then call noteAnswer or noteFailure.
func (h *health) beginRequest(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inFlight++
	if h.silentSince.IsZero() {
		h.silentSince = now
	}
}

// noteAnswer records the answer to a request that was sent at begun.
func (h *health) noteAnswer(begun time.Time) {
	now := time.Now()
	h.mu.Lock()
	h.inFlight--
	h.failures = 0
	h.lastErr = nil
	h.answeredAt = now

	took := now.Sub(begun)
	// Decay slowly, so that one quick answer does not make a far node look near.
	h.latency = max(took, h.latency/2)
	h.endSilenceLocked(now)
	h.unlockAndReport(h.reportedAside && !h.votesCountLocked())
}

// noteFailure records that a request failed. A timeout does not end the node's silence, so the node
// stays set aside and gets only pings.
func (h *health) noteFailure(err error, timedOut bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inFlight--
	if h.failures == 0 {
		h.failingSince = time.Now()
	}
	h.failures++
	h.lastErr = err
	h.needsRecheck = h.node.guard != nil
	if !timedOut {
		h.endSilenceLocked(time.Now())
	}
}

// endSilenceLocked resets the silence timer after the node has responded. The timer restarts at
// once if other requests are still in flight.
func (h *health) endSilenceLocked(now time.Time) {
	h.silentSince = time.Time{}
	if h.inFlight > 0 {
		h.silentSince = now
	}
}

// setQuarantine records why the node is quarantined, or nil if it is not.
func (h *health) setQuarantine(why error) {
	h.mu.Lock()
	h.quarantine = why
	h.needsRecheck = false
	h.quarantineEnds = time.Time{}
	if u, ok := errors.AsType[*UncountedError](why); ok {
		h.quarantineEnds = time.Now().Add(u.Left)
	}
	h.unlockAndReport(!h.usableLocked(time.Now()))
}

// lastQuarantine returns what setQuarantine has recorded.
func (h *health) lastQuarantine() (ends time.Time, why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.quarantineEnds, h.quarantine
}

// startRecheck reports whether it is time to ask if the node is quarantined.
func (h *health) startRecheck() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	mayBeQuarantined := h.reportedAside && (h.needsRecheck || h.quarantine != nil)
	if !mayBeQuarantined || time.Since(h.checkedAt) < h.node.q.opts.NodeTimeout {
		return false
	}
	h.checkedAt = time.Now()
	return true
}

// noteIdentity records the outcome of an Identity call. Only a successful Identity resets
// identityFailures; answers to other requests don't.
func (h *health) noteIdentity(err error) {
	h.mu.Lock()
	h.identityErr = err
	if err == nil {
		h.identityFailures = 0
	} else {
		h.identityFailures++
	}
	h.unlockAndReport(!h.usableLocked(time.Now()))
}
