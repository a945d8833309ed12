package etcd

import (
	"slices"
	"sync"

	"github.com/distmutex/distmutex/backend"
)

// elder is the grant of a reader. Later readers of the same backend get its token for as long as it
// holds the lock, and so a session can put all its readers under one lease.
type elder struct {
	key     string // of its entry
	created int64  // the entry's revision of creation
	since   int64  // the revision at which it was seen to hold the lock
	token   backend.Token
}

// elders has the readers that one backend has granted and not seen leave, the oldest of a lock first.
// They are only candidates: the transaction that writes a new entry decides.
type elders struct {
	mu  sync.Mutex
	all map[lockKeys][]*elder
}

// oldest returns nil if the lock has none. A newer one is often about to be released.
func (s *elders) oldest(lock lockKeys) *elder {
	s.mu.Lock()
	defer s.mu.Unlock()
	if all := s.all[lock]; len(all) > 0 {
		return all[0]
	}
	return nil
}

func (s *elders) add(lock lockKeys, e *elder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[lockKeys][]*elder)
	}
	s.all[lock] = append(s.all[lock], e)
}

// remove does nothing if e is nil, or was removed before.
func (s *elders) remove(lock lockKeys, e *elder) {
	if e == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all[lock] = slices.DeleteFunc(s.all[lock], func(other *elder) bool { return other == e }); len(s.all[lock]) == 0 {
		delete(s.all, lock)
	}
}
