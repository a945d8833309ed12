package lease

import (
	"fmt"
	"time"
	"weak"
)

// A missing Unlock shows in two ways. While the section lasts, its handle is garbage collected. After it
// has ended, time passes. Either is only reported: the program may still be at work, so the lease is
// renewed as before, and the gate stays shut.

// unlockWithin is the time in which a holder is expected to unlock a section that has ended.
const unlockWithin = time.Minute

// Handle is a field of the value that a program needs to unlock a section. Only the program may refer to
// that value.
type Handle struct {
	_ byte // a field without a size may have the address of another value
}

// unlockWatch looks for a missing Unlock of one section.
type unlockWatch struct {
	// A weak pointer is expensive, so it replaces handle only when the keeper's timer first fires.
	handle     *Handle
	weakHandle weak.Pointer[Handle]

	overdue *time.Timer // runs from the end of the section
}

// Watch has Config.Report told if the program drops h while the section lasts. The caller of Unlock has
// to keep h alive during that call.
func (s *Section) Watch(h *Handle) {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()
	s.watch.handle = h
}

// Mute leaves the reports of MaxHold and of a missing Unlock to another section, with which s ends.
func (s *Section) Mute() {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()
	s.muted = true
}

// checkHandles looks for dropped handles of a held lease. It polls, since runtime.AddCleanup would call
// Config.Report from outside a program's synctest bubble.
func (k *Keeper) checkHandles() {
	k.section.checkHandle()
	if k.cohort != nil {
		for reader := range k.cohort.readers {
			reader.checkHandle()
		}
	}
}

func (s *Section) checkHandle() {
	w := &s.watch
	if w.handle != nil {
		w.weakHandle = weak.Make(w.handle)
		w.handle = nil
	}
	hasHandle := w.weakHandle != weak.Pointer[Handle]{}
	if hasHandle && !s.over && w.weakHandle.Value() == nil {
		s.reportForgotten("the program has dropped its handle, and the key stays locked")
	}
}

// expectUnlock is called when the section has ended in another way than by Unlock.
func (s *Section) expectUnlock() {
	k := s.keeper
	work := k.pool.cfg.Work
	if s.watchEnded || s.muted || s.provisional || work.Closed() {
		return
	}
	s.watch.overdue = time.AfterFunc(unlockWithin, func() {
		if !work.Begin() {
			return // after Close nobody waits for the key
		}
		defer work.End()
		k.mu.Lock()
		defer k.unlockAndReport(nil)
		why := "exported"
		if s.loss != nil {
			why = string(s.loss.why)
		}
		s.reportForgotten(fmt.Sprintf("the hold ended %v ago (%v), and other goroutines may be waiting for its Unlock", unlockWithin, why))
	})
}

// reportForgotten reports a missing Unlock, at most once.
func (s *Section) reportForgotten(sign string) {
	if s.watchEnded {
		return
	}
	s.endWatch()
	k := s.keeper
	k.report(fmt.Errorf("%q was %w: %s", k.key, k.pool.cfg.Errors.NotUnlocked, sign))
}

func (s *Section) endWatch() {
	s.watchEnded = true
	if s.watch.overdue != nil {
		s.watch.overdue.Stop()
	}
}
