package memory

import (
	crand "crypto/rand"
	"maps"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// sharedOwner is the owner of a hold that readers share, so that all other calls find the key held by
// another. They have the hold's token, and it lasts as long as the last of their terms.
var sharedOwner = crand.Text()

// reader is one shared lease.
type reader struct {
	termEnd       time.Duration // as in hold
	maybeRepeated bool
}

// hasReader reports whether owner is a reader whose term lasts.
func (h *hold) hasReader(owner string, now time.Duration) bool {
	r, ok := h.readers[owner]
	return ok && now < r.termEnd && !h.revoked
}

// grantShared adds want to the readers of h, or starts its term anew, and returns the grant.
func (h *hold) grantShared(want backend.Lease, r reader) backend.Lease {
	if h.readers == nil {
		h.readers = make(map[string]reader)
	}
	old := h.readers[want.Owner]
	owner := strings.Clone(want.Owner) // also for a known reader, since an assignment replaces the map's key
	h.readers[owner] = reader{max(old.termEnd, r.termEnd), old.maybeRepeated || r.maybeRepeated}
	h.setOwner(sharedOwner)
	h.termEnd = max(h.termEnd, r.termEnd)
	want.Token = h.token
	want.First = h.token
	want.Shared = true
	return want
}

// admitReaders grants h to the readers at the head of its queue, if readers have it.
func (b *Backend) admitReaders(h *hold) {
	for head := h.queue.Front(); h.ownedBy(sharedOwner) && head != nil && head.Value.(*waiter).want.Reader; head = h.queue.Front() {
		w := h.queue.Remove(head).(*waiter)
		w.want.Start = time.Now()
		w.granted <- h.grantShared(w.want, reader{b.termEnd(w.want), w.maybeRepeated})
	}
}

// releaseReader ends the lease of a reader, and with the last one the hold.
func (b *Backend) releaseReader(s *shard, h *hold, held backend.Lease, now time.Duration) {
	r := h.readers[held.Owner]
	if r.maybeRepeated || isAbandonedAttempt(held) {
		b.rememberRelease(s, held, now)
	}
	delete(h.readers, held.Owner)
	if r.termEnd < h.termEnd {
		return
	}
	h.termEnd = 0
	for _, r := range h.readers {
		h.termEnd = max(h.termEnd, r.termEnd)
	}
	if h.termEnd <= now {
		b.handOverOrFree(s, h)
		return
	}
	b.scheduleExpiry(s, h)
}

// dropExpiredReaders forgets the readers whose terms have ended.
func (h *hold) dropExpiredReaders(now time.Duration) {
	maps.DeleteFunc(h.readers, func(_ string, r reader) bool { return r.termEnd <= now })
}
