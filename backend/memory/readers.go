package memory

import (
	crand "crypto/rand"
	"maps"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// nobody is the owner of a hold that readers share, so that all other calls find the key held by
// another. They have the hold's token, and it lasts as long as the last of their terms.
var nobody = crand.Text()

// reader is one shared lease.
type reader struct {
	until    time.Duration // as in hold
	repeated bool
}

// reads reports whether owner is a reader whose term lasts.
func (h *hold) reads(owner string, now time.Duration) bool {
	r, ok := h.readers[owner]
	return ok && now < r.until && !h.revoked
}

// share adds want to the readers of h, or starts its term anew, and returns the grant.
func (h *hold) share(want backend.Lease, r reader) backend.Lease {
	if h.readers == nil {
		h.readers = make(map[string]reader)
	}
	old := h.readers[want.Owner]
	owner := strings.Clone(want.Owner) // also for a known reader, since an assignment replaces the map's key
	h.readers[owner] = reader{max(old.until, r.until), old.repeated || r.repeated}
	h.setOwner(nobody)
	h.until = max(h.until, r.until)
	want.Token = h.token
	want.First = h.token
	want.Shared = true
	return want
}

// admit grants h to the readers at the head of its queue, if readers have it.
func (b *Backend) admit(h *hold) {
	for head := h.queue.Front(); h.ownedBy(nobody) && head != nil && head.Value.(*waiter).want.Reader; head = h.queue.Front() {
		w := h.queue.Remove(head).(*waiter)
		w.want.Start = time.Now()
		w.granted <- h.share(w.want, reader{b.termEnd(w.want), w.repeated})
	}
}

// leave ends the lease of a reader, and with the last one the hold.
func (b *Backend) leave(s *shard, h *hold, held backend.Lease, now time.Duration) {
	r := h.readers[held.Owner]
	if r.repeated || gaveUp(held) {
		b.rememberRelease(s, held, now)
	}
	delete(h.readers, held.Owner)
	if r.until < h.until {
		return
	}
	h.until = 0
	for _, r := range h.readers {
		h.until = max(h.until, r.until)
	}
	if h.until <= now {
		b.pass(s, h)
		return
	}
	b.fireBy(s, h)
}

// dropDead forgets the readers whose terms have ended.
func (h *hold) dropDead(now time.Duration) {
	maps.DeleteFunc(h.readers, func(_ string, r reader) bool { return r.until <= now })
}
