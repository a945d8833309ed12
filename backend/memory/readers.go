package memory

import (
	crand "crypto/rand"
	"maps"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// sharedOwner is the placeholder owner of a hold that readers share, so that all other calls find
// the key held by another owner. All readers have the hold's token, and the hold lasts until the
// last of their terms ends.
var sharedOwner = crand.Text()

// reader is one shared lease.
type reader struct {
	termEnd            time.Duration // measured by Backend.now
	duplicateMayArrive bool
}

// hasReader reports whether owner holds a shared lease that is neither expired nor revoked.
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
	// Clone the owner even if it is in the map already. An assignment also replaces the stored key,
	// which must not share the caller's buffer.
	owner := strings.Clone(want.Owner)
	h.readers[owner] = reader{max(old.termEnd, r.termEnd), old.duplicateMayArrive || r.duplicateMayArrive}
	h.setOwner(sharedOwner)
	h.termEnd = max(h.termEnd, r.termEnd)
	want.Token = h.token
	want.First = h.token
	want.Shared = true
	return want
}

// admitReaders grants h to the readers at the head of its queue, if readers currently hold h.
func (b *Backend) admitReaders(h *hold) {
	for head := h.queue.Front(); h.ownedBy(sharedOwner) && head != nil && head.Value.(*waiter).want.Reader; head = h.queue.Front() {
		w := h.queue.Remove(head).(*waiter)
		w.want.Start = time.Now()
		w.granted <- h.grantShared(w.want, reader{b.termEnd(w.want), w.duplicateMayArrive})
	}
}

// releaseReader ends the lease of a reader. If that was the last reader, it also ends the hold.
func (b *Backend) releaseReader(s *shard, h *hold, held backend.Lease, now time.Duration) {
	r := h.readers[held.Owner]
	if r.duplicateMayArrive || isAbandonedAttempt(held) {
		b.rememberRelease(s, held)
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
