package fencing

import (
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// holds remembers the tokens of the holds of this process while they are valid.
type holds struct {
	mu sync.Mutex
	m  map[holdID]*hold

	readers map[string]sharedHold // by key
}

// sharedHold is a hold whose token later readers get too.
type sharedHold struct {
	*hold
	inner Token // the backend's; it changes once the key has been free or has had a writer
}

type holdID struct{ key, owner string }

type hold struct {
	token Token
	term  time.Duration // the longest that was granted
	until time.Time     // no other owner can get the key before
	timer *time.Timer   // fires then, or earlier if until has moved
}

// known returns the token of a hold that the backend has just confirmed for the term of l. It
// returns false if the hold's known validity is over, since the backend may then have granted the
// key anew after another owner's hold.
func (hs *holds) known(l backend.Lease) (Token, bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.m[holdID{l.Key, l.Owner}]
	if h == nil || !time.Now().Before(h.until) {
		return 0, false
	}
	h.extend(l)
	return h.token, true
}

// raised returns the renewal by which the Acquire l raises its hold's token without shortening its
// term. It returns false if no hold is known, or if l asks for no larger token. It does so for a reader
// too, since a Renew does not say whether the lease is shared.
func (hs *holds) raised(l backend.Lease) (backend.Lease, bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.m[holdID{l.Key, l.Owner}]
	if h == nil || l.Token <= h.token || l.Reader {
		return l, false
	}
	l.Start, l.TTL = time.Now(), max(l.TTL, h.term)
	return l, true
}

func (h *hold) extend(l backend.Lease) {
	h.term = max(h.term, l.TTL)
	if until := l.Until(); until.After(h.until) {
		h.until = until
	}
}

// keep remembers l's token until the end of its validity. It returns false if that is over.
func (hs *holds) keep(l backend.Lease) bool {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	now, until, id := time.Now(), l.Until(), holdID{l.Key, l.Owner}
	if !now.Before(until) {
		return false
	}
	h := hs.m[id]
	if h == nil {
		h = &hold{until: until}
		h.timer = time.AfterFunc(until.Sub(now), func() { hs.expire(id, h) })
		if hs.m == nil {
			hs.m = make(map[holdID]*hold)
			hs.readers = make(map[string]sharedHold)
		}
		hs.m[id] = h
	}
	h.token = l.Token
	h.extend(l)
	return true
}

// share offers the token of the kept hold l to later readers. inner is the backend's token for it.
func (hs *holds) share(l backend.Lease, inner Token) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.m[holdID{l.Key, l.Owner}]; h != nil {
		hs.readers[l.Key] = sharedHold{h, inner}
	}
}

// shared returns the layer's token for readers that have the backend's token inner. It returns false
// unless a hold shows that the key has had no writer since that token was drawn.
func (hs *holds) shared(key string, inner Token) (Token, bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.readers[key]
	if inner == 0 || inner != h.inner || !time.Now().Before(h.until) {
		return 0, false
	}
	return h.token, true
}

// park remembers the token of a known hold until its park of d is over: until then the backend
// grants the key to nobody else.
func (hs *holds) park(l backend.Lease, d time.Duration) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	l.TTL = d
	if h := hs.m[holdID{l.Key, l.Owner}]; h != nil && time.Now().Before(h.until) && l.Until().After(h.until) {
		h.until = l.Until()
	}
}

func (hs *holds) expire(id holdID, h *hold) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	switch left := time.Until(h.until); {
	case hs.m[id] != h: // forgotten before this timer could be stopped
	case left > 0:
		h.timer.Reset(left)
	default:
		hs.remove(id, h)
	}
}

func (hs *holds) forget(l backend.Lease) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	id := holdID{l.Key, l.Owner}
	if h := hs.m[id]; h != nil {
		h.timer.Stop()
		hs.remove(id, h)
	}
}

// remove expects mu locked.
func (hs *holds) remove(id holdID, h *hold) {
	delete(hs.m, id)
	if hs.readers[id.key].hold == h {
		delete(hs.readers, id.key)
	}
}
