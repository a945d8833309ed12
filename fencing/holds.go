package fencing

import (
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// holdTable remembers the tokens of the holds of this process while they are valid.
type holdTable struct {
	mu   sync.Mutex
	byID map[holdID]*hold

	// sharedByKey has the reader's hold whose token is reused for later readers of the key.
	sharedByKey map[string]*hold
}

type holdID struct{ key, owner string }

type hold struct {
	token      Token
	longestTTL time.Duration // the longest term that was granted
	validUntil time.Time     // no other owner can get the key before this time

	// backendToken is the backend's own token for a hold in sharedByKey. If a later reader gets a
	// different one, the key has been free or has had a writer in between.
	backendToken Token

	// timer removes the expired hold. If validUntil was extended, it fires early and is reset.
	timer *time.Timer
}

// knownToken returns the remembered token of l's hold, and extends the hold by l's term, which the
// backend has just confirmed. It returns false if the hold is unknown or its remembered validity
// has ended, since another owner may then have held the key in between.
func (hs *holdTable) knownToken(l backend.Lease) (Token, bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.byID[holdID{l.Key, l.Owner}]
	if h == nil || !time.Now().Before(h.validUntil) {
		return 0, false
	}
	h.extend(l)
	return h.token, true
}

// isValid reports whether l's hold is known and still valid. It does not extend the hold.
func (hs *holdTable) isValid(l backend.Lease) bool {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.byID[holdID{l.Key, l.Owner}]
	return h != nil && time.Now().Before(h.validUntil)
}

// renewalToRaiseToken converts l, the argument of an Acquire that asks to raise a hold's token,
// into the argument of a Renew that raises the token without shortening the term. It returns false
// if the hold is unknown, or if l.Token is not above the hold's token. It also returns false for a
// reader, since Renew does not report whether the lease is shared.
func (hs *holdTable) renewalToRaiseToken(l backend.Lease) (backend.Lease, bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.byID[holdID{l.Key, l.Owner}]
	if h == nil || l.Token <= h.token || l.Reader {
		return l, false
	}
	l.Start, l.TTL = time.Now(), max(l.TTL, h.longestTTL)
	return l, true
}

func (h *hold) extend(l backend.Lease) {
	h.longestTTL = max(h.longestTTL, l.TTL)
	if until := l.Until(); until.After(h.validUntil) {
		h.validUntil = until
	}
}

// remember stores l's token until the end of l's validity. It returns false if the validity is
// already over.
func (hs *holdTable) remember(l backend.Lease) bool {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	now, until, id := time.Now(), l.Until(), holdID{l.Key, l.Owner}
	if !now.Before(until) {
		return false
	}
	h := hs.byID[id]
	if h == nil {
		h = &hold{validUntil: until}
		h.timer = time.AfterFunc(until.Sub(now), func() { hs.expire(id, h) })
		if hs.byID == nil {
			hs.byID = make(map[holdID]*hold)
			hs.sharedByKey = make(map[string]*hold)
		}
		hs.byID[id] = h
	}
	h.token = l.Token
	h.extend(l)
	return true
}

// shareToken offers the token of the remembered hold l to later readers. inner is the backend's
// token for that hold.
func (hs *holdTable) shareToken(l backend.Lease, inner Token) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.byID[holdID{l.Key, l.Owner}]; h != nil {
		h.backendToken = inner
		hs.sharedByKey[l.Key] = h
	}
}

// sharedToken returns the layer's token for the current readers of key, given inner, their token in
// the backend. It requires a reader's hold that has that backend token and is still valid. Without
// such a hold it returns false, since a writer may have held the key in between.
func (hs *holdTable) sharedToken(key string, inner Token) (Token, bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.sharedByKey[key]
	if h == nil || inner == 0 || inner != h.backendToken || !time.Now().Before(h.validUntil) {
		return 0, false
	}
	return h.token, true
}

// park keeps the token of a known hold for the duration d of a Park. That is safe because the
// backend grants a parked key to no other owner.
func (hs *holdTable) park(l backend.Lease, d time.Duration) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	l.TTL = d
	if h := hs.byID[holdID{l.Key, l.Owner}]; h != nil && time.Now().Before(h.validUntil) && l.Until().After(h.validUntil) {
		h.validUntil = l.Until()
	}
}

func (hs *holdTable) expire(id holdID, h *hold) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	switch left := time.Until(h.validUntil); {
	case hs.byID[id] != h: // the hold was forgotten before this timer could be stopped
	case left > 0:
		h.timer.Reset(left)
	default:
		hs.remove(id, h)
	}
}

func (hs *holdTable) forget(l backend.Lease) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	id := holdID{l.Key, l.Owner}
	if h := hs.byID[id]; h != nil {
		h.timer.Stop()
		hs.remove(id, h)
	}
}

// remove deletes h from the table. The caller holds hs.mu.
func (hs *holdTable) remove(id holdID, h *hold) {
	delete(hs.byID, id)
	if hs.sharedByKey[id.key] == h {
		delete(hs.sharedByKey, id.key)
	}
}
