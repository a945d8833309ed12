package move

import (
	"context"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// failure is the result of a call that one store has failed, while the other may have granted the key.
type failure struct {
	seen    backend.Lease // what the store has said of the holder
	err     error
	other   side
	granted bool // the other store is known to have granted the key
}

// undo returns the result of a call for l that has failed. If the error is definite, the caller won't
// release l, so undo releases it in the other store.
//
// A Release without an answer may still arrive, and would free a new grant. So undo marks the owner as
// spent, and a repeated call only repeats the Release. If a grant is known or ctx has ended, undo returns
// the Release's error, which makes the caller repeat the call or release. Otherwise it returns the
// refusal, and a grant that it does not know of ends with its term.
func (b *Backend) undo(ctx context.Context, l backend.Lease, f failure) (backend.Lease, error) {
	if !backend.IsDefinite(f.err) {
		return f.seen, sent{f.err}
	}
	l.Token = 0 // so that the store also refuses a late copy of the request
	err := f.other.Release(ctx, f.other.own(l))
	if err == nil || backend.IsDefinite(err) {
		return f.seen, f.err
	}
	b.spent.add(l, f)
	if f.granted || ctx.Err() != nil {
		return f.seen, sent{err}
	}
	return f.seen, f.err
}

// spentOwners are the attempts that had an undo without an answer. The zero value is empty.
type spentOwners struct {
	mu       sync.Mutex
	failures map[attempt]*failure
}

type attempt struct{ key, owner string }

// add remembers f for a term. A repeated call keeps its Start, so a later grant has no validity.
func (s *spentOwners) add(l backend.Lease, f failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failures == nil {
		s.failures = make(map[attempt]*failure)
	}
	a := attempt{l.Key, l.Owner}
	s.failures[a] = &f
	time.AfterFunc(l.TTL, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.failures[a] == &f { // or else it was added again
			delete(s.failures, a)
		}
	})
}

// find returns the failure that has spent l's owner, or nil.
func (s *spentOwners) find(l backend.Lease) *failure {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failures[attempt{l.Key, l.Owner}]
}
