package quorum

import (
	"cmp"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// maxFailures is the number of failures in a row after which a node is set aside.
const maxFailures = 3

// health tracks whether a node answers, and whether it is quarantined.
//
// A node that does not answer is set aside. It gets one request per interval, the ping, and all
// other requests fail without being sent. So a frozen node costs no time, goroutines or
// connections.
type health struct {
	name     string
	interval time.Duration // the silence after which it is set aside, and the time between pings
	onNode   func(backend.NodeState)

	mu            sync.Mutex
	inFlight      int
	failures      int       // since the last answer
	silentSince   time.Time // the start of the current wait for any answer; zero if no request waits
	answeredAt    time.Time // when the last answer came
	slow          bool      // the last answer took longer than hedgeDelay
	pinging       bool      // a ping is running
	pingedAt      time.Time // when the last one was sent
	lastErr       error     // the last failure
	reportedAside bool      // OnNode was last told that the node is not used

	quarantine       error // why the node is quarantined; nil if it is not
	identityFailures int   // failures of Identity in a row
	identityErr      error // the last such failure
}

func (h *health) asideLocked(now time.Time) bool {
	return h.failures >= maxFailures || !h.silentSince.IsZero() && now.Sub(h.silentSince) > h.interval
}

// countsLocked reports whether the node's answers to Acquire count.
func (h *health) countsLocked() bool { return h.quarantine == nil && h.identityFailures < maxFailures }

func (h *health) usableLocked(now time.Time) bool { return h.countsLocked() && !h.asideLocked(now) }

// healthState is a snapshot of a node's health.
type healthState struct {
	aside      bool
	usable     bool      // it is not set aside, and its answers count
	answering  bool      // it is not set aside, and its last request did not fail
	answeredAt time.Time // when the last answer came
	lastErr    error     // the last failure since then
}

func (h *health) at(now time.Time) healthState {
	h.mu.Lock()
	defer h.mu.Unlock()
	aside := h.asideLocked(now)
	return healthState{aside, !aside && h.countsLocked(), !aside && h.failures == 0, h.answeredAt, h.lastErr}
}

// isPrompt reports whether the node answers within hedgeDelay, and otherwise whether it is time to
// try it again.
func (h *health) isPrompt(now time.Time) (prompt, due bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failures == 0 && !h.slow && h.usableLocked(now) && (h.silentSince.IsZero() || now.Sub(h.silentSince) < hedgeDelay) {
		return true, false
	}
	due = now.Sub(h.pingedAt) >= h.interval
	if due && !h.asideLocked(now) { // else startPing notes it
		h.pingedAt = now
	}
	return false, due
}

// unlockAndReport unlocks mu, and calls OnNode if the node has gone out of use or come back.
func (h *health) unlockAndReport(out bool) {
	changed := out != h.reportedAside
	h.reportedAside = out
	state := backend.NodeState{Name: h.name, Aside: out, Err: h.lastErr}
	if out && state.Err == nil {
		state.Err = cmp.Or(h.quarantine, h.identityErr)
	}
	h.mu.Unlock()
	if changed && h.onNode != nil {
		h.onNode(state)
	}
}

// mayAsk reports whether the node is in use. If it is set aside, OnNode is told.
func (h *health) mayAsk(now time.Time) bool {
	h.mu.Lock()
	aside := h.asideLocked(now)
	h.unlockAndReport(h.reportedAside || aside)
	return !aside
}

// startPing reports whether a request may be the ping of a node that is set aside. If so, endPing
// must follow.
func (h *health) startPing(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pinging || now.Sub(h.pingedAt) < h.interval {
		return false
	}
	h.pinging, h.pingedAt = true, now
	return true
}

func (h *health) endPing() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pinging = false
}

// begin counts a request. noteAnswer, noteFailure or cancel must follow.
func (h *health) begin(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inFlight++
	if h.silentSince.IsZero() {
		h.silentSince = now
	}
}

// cancel takes back a request that says nothing about the node, since it may not have been sent.
func (h *health) cancel(begun time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.inFlight--; h.inFlight == 0 && !h.silentSince.Before(begun) {
		h.silentSince = time.Time{}
	}
}

// noteAnswer records the answer to a request that was sent at begun.
func (h *health) noteAnswer(begun time.Time) {
	now := time.Now()
	h.mu.Lock()
	h.inFlight--
	h.failures, h.answeredAt, h.lastErr, h.slow = 0, now, nil, now.Sub(begun) > hedgeDelay
	h.endSilenceLocked(now)
	h.unlockAndReport(h.reportedAside && !h.countsLocked())
}

// noteFailure records that a request failed. After a time-out the node is still silent, so the next
// request is a ping.
func (h *health) noteFailure(err error, timedOut bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inFlight--
	h.failures, h.lastErr = h.failures+1, err
	if !timedOut {
		h.endSilenceLocked(time.Now())
	}
}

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
	h.unlockAndReport(!h.usableLocked(time.Now()))
}

// noteIdentity records the outcome of Identity. Answers to other requests do not reset its
// failures.
func (h *health) noteIdentity(err error) {
	h.mu.Lock()
	if h.identityErr = err; err == nil {
		h.identityFailures = 0
	} else {
		h.identityFailures++
	}
	h.unlockAndReport(!h.usableLocked(time.Now()))
}
