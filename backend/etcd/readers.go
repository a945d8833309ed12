package etcd

import (
	"slices"
	"sync"

	"github.com/distmutex/distmutex/backend"
)

// readerGrant identifies a reader that holds a lock. As long as that reader holds the lock, later
// readers of the same backend get the same token. That lets a session put all its readers under one
// lease.
type readerGrant struct {
	key     string // the key of the reader's entry
	created int64  // the entry's create revision
	since   int64  // a revision at which the reader was seen holding the lock
	token   backend.Token
}

// readerGrants lists, for each lock, the readers to which this backend has granted the lock and
// which it has not seen leave, oldest first. A new reader may share the token of one of them. The
// list is only a hint: the transaction that writes the new reader's entry decides whether the token
// is shared.
type readerGrants struct {
	mu  sync.Mutex
	all map[lockKeys][]*readerGrant
}

// oldest returns the lock's oldest grant, or nil if it has none. The oldest is the best candidate
// for sharing a token, since a newer grant is often about to be released.
func (s *readerGrants) oldest(lock lockKeys) *readerGrant {
	s.mu.Lock()
	defer s.mu.Unlock()
	if all := s.all[lock]; len(all) > 0 {
		return all[0]
	}
	return nil
}

func (s *readerGrants) add(lock lockKeys, g *readerGrant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[lockKeys][]*readerGrant)
	}
	s.all[lock] = append(s.all[lock], g)
}

// remove removes g from the lock's grants. It does nothing if g is nil, or was removed before.
func (s *readerGrants) remove(lock lockKeys, g *readerGrant) {
	if g == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all[lock] = slices.DeleteFunc(s.all[lock], func(other *readerGrant) bool { return other == g })
	if len(s.all[lock]) == 0 {
		delete(s.all, lock)
	}
}
