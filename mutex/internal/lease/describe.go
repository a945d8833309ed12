package lease

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// A section that lasts tells the backend who holds the lock, for Inspect. That is a call of its own. As a
// part of Acquire it would slow short locks down, and as a part of Renew a missing right would end the section.

const (
	describeAfter     = time.Second              // most sections are shorter, and cost no description
	describeHeirAfter = 20 * time.Millisecond    // the same for the last section of a lease that was handed over
	describeEvery     = backend.DescribedFor / 2 // so one call may fail
	describeTimeout   = 5 * time.Second
)

// process describes this process to the backend.
var process = sync.OnceValue(func() backend.Holder {
	host, _ := os.Hostname()
	return backend.Holder{Host: host, PID: os.Getpid(), Process: filepath.Base(os.Args[0])}
})

// Anonymous reports whether the backend has turned out to take no descriptions.
func (p *Pool) Anonymous() bool { return p.anonymous.Load() }

// planDescription sets the time at which a new section describes itself.
func (k *Keeper) planDescription(now clock.Moment) {
	if k.pool.Anonymous() {
		return
	}
	wait := describeAfter
	if k.raises > 0 {
		// The backend knows only the last token of the reserved range, and Revoke needs the section's own.
		// So the section tells it as soon as no other can follow.
		wait = min(wait, max(k.turnLeft(now), describeHeirAfter))
	}
	k.describeAt = now.At + wait
}

// planMinHoldDescription describes the holder of a key that only its term keeps for MinHold. An operator
// has to find that process, since the key may end only with it. A park carries its own description.
func (k *Keeper) planMinHoldDescription() {
	if k.pool.Anonymous() || !k.keepsUnparked() {
		return
	}
	now := k.now()
	k.describeAt = max(k.section.since+describeAfter, now.At)
	k.schedule(now)
}

// keepsUnparked reports whether the key is kept for MinHold without a park.
func (k *Keeper) keepsUnparked() bool { return k.state == minHolding && !k.wasParked() }

// isHolder reports whether the key is locked for s, and Describe is the way to say so.
func (k *Keeper) isHolder(s *Section) bool {
	return k.section == s && (s.lasts(k.now()) || k.keepsUnparked())
}

// stopDescription drops the description that is planned, and ends one in progress without waiting for it.
func (k *Keeper) stopDescription() {
	k.describeAt = 0
	if k.cancelDescription != nil {
		k.cancelDescription()
		k.cancelDescription = nil
	}
}

// startDescription has the description that is due sent in the background.
func (k *Keeper) startDescription() {
	k.describeAt = 0
	k.described = true
	s := k.section
	ctx := s.background()
	k.pool.Requests.Go(limit.Poll, func() bool {
		s.Describe(ctx)
		return false // it may have sent nothing, so its time says nothing of the store
	})
}

// Describe tells the backend now who has the section, which is no reader's. If it fails, only the
// description is missing. It is the one call that may overlap others, so it delays no renewal or release.
func (s *Section) Describe(ctx context.Context) {
	k := s.keeper
	p := k.pool
	if !p.cfg.Work.Begin() {
		return
	}
	defer p.cfg.Work.End()
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()

	k.mu.Lock()
	defer k.unlockAndReport(s)
	if !k.isHolder(s) {
		return
	}
	k.stopDescription()
	k.cancelDescription = cancel
	k.described = true

	own := k.term.Lease
	own.Token = s.token
	by := k.description()
	var err error
	k.withoutLock(func() { err = p.cfg.Stack.Describe(ctx, own, by) })
	if errors.Is(err, errors.ErrUnsupported) {
		p.anonymous.Store(true)
		k.described = false
		return
	}

	nextIsPlanned := k.describeAt != 0 // as by an Unlock that has stopped this one
	if nextIsPlanned || !k.isHolder(s) {
		return
	}
	now := k.now()
	wait := describeEvery
	if fail.MayPass(err) || errors.Is(err, context.DeadlineExceeded) {
		wait = describeTimeout
	}
	k.describeAt = now.At + wait
	k.schedule(now)
}

// description describes the latest section.
func (k *Keeper) description() backend.Holder {
	by := process()
	by.Label = k.policy.Label
	by.Since = time.Now().Add(k.section.since - k.elapsed())
	return by
}
