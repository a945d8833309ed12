package lease

import (
	"fmt"
	"time"
	"weak"
)

// There are two signs of a missing Unlock: the handle of a live hold is garbage collected, or a
// hold has ended and no Unlock follows in time. The manager only reports them. The program may
// still be at work, so the lease is renewed as before, and the local lock stays locked.

// missingUnlockDelay is the time in which a holder is expected to unlock a hold that has ended.
const missingUnlockDelay = time.Minute

// Handle lets Watch notice that a program has dropped a hold. It is a field of the value with which
// the program unlocks the hold. Only the program may refer to that value.
type Handle struct {
	_ byte // a zero-size Handle could share its address with another value
}

// unlockWatch looks for a missing Unlock of one hold.
type unlockWatch struct {
	// weakHandle replaces handle when the manager's timer first fires. A weak pointer is too
	// expensive for short holds.
	handle     *Handle
	weakHandle weak.Pointer[Handle]

	overdueTimer *time.Timer // starts when the hold ends
}

// Watch tells Config.Report if the program drops handle while the hold lasts. The caller of Unlock
// has to keep handle alive during that call.
func (h *Hold) Watch(handle *Handle) {
	h.manager.mu.Lock()
	defer h.manager.mu.Unlock()
	h.watch.handle = handle
}

// Mute stops h from reporting MaxHold and a missing Unlock. Another hold, which ends together with
// h, reports them.
func (h *Hold) Mute() {
	h.manager.mu.Lock()
	defer h.manager.mu.Unlock()
	h.reportsMuted = true
}

// checkHandles looks for dropped handles of a held lease. It polls, since runtime.AddCleanup would
// call Config.Report from outside a program's synctest bubble.
func (m *Manager) checkHandles() {
	m.hold.checkHandle()
	if m.group != nil {
		for reader := range m.group.readers {
			reader.checkHandle()
		}
	}
}

func (h *Hold) checkHandle() {
	w := &h.watch
	if w.handle != nil {
		w.weakHandle = weak.Make(w.handle)
		w.handle = nil
	}
	hasHandle := w.weakHandle != weak.Pointer[Handle]{}
	if hasHandle && !h.over && w.weakHandle.Value() == nil {
		h.reportMissingUnlock("the program has dropped its handle, and the key stays locked")
	}
}

// startMissingUnlockTimer reports a missing Unlock after missingUnlockDelay. It is called when the
// hold has ended in another way than by Unlock.
func (h *Hold) startMissingUnlockTimer() {
	m := h.manager
	work := m.pool.cfg.Work
	if h.watchEnded || h.reportsMuted || h.provisional || work.Closed() {
		return
	}
	h.watch.overdueTimer = time.AfterFunc(missingUnlockDelay, func() {
		if !work.Begin() {
			return // after Close nobody waits for the key
		}
		defer work.End()
		m.mu.Lock()
		defer m.unlockAndReport(nil)
		why := "exported"
		if h.loss != nil {
			why = string(h.loss.why)
		}
		h.reportMissingUnlock(fmt.Sprintf("the hold ended %v ago (%v), and other goroutines may be waiting for its Unlock", missingUnlockDelay, why))
	})
}

// reportMissingUnlock reports a missing Unlock, at most once.
func (h *Hold) reportMissingUnlock(sign string) {
	if h.watchEnded {
		return
	}
	h.endWatch()
	m := h.manager
	m.report(fmt.Errorf("%q was %w: %s", m.key, m.pool.cfg.Errors.NotUnlocked, sign))
}

func (h *Hold) endWatch() {
	h.watchEnded = true
	if h.watch.overdueTimer != nil {
		h.watch.overdueTimer.Stop()
	}
}
