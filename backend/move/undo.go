package move

import (
	"context"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// failure is the result of a call that one store has failed, while the other may have granted the key.
type failure struct {
	seen  backend.Lease // what the store has said of the holder
	err   error
	other side
}

// undo returns the result of a call for l that has failed. If the error is definite, the caller won't
// release l, so undo releases it in the other store.
//
// If that Release gets no answer, the outcome of the call is unknown, and the caller repeats it or
// releases. The Release may still arrive and would free a new grant, so the owner is spent: a repeated
// call has to come straight back here.
func (b *Backend) undo(ctx context.Context, l backend.Lease, f failure) (backend.Lease, error) {
	if !backend.IsDefinite(f.err) {
		return f.seen, sent{f.err}
	}
	l.Token = 0 // so that the store also refuses a late copy of the request
	err := f.other.Release(ctx, f.other.own(l))
	if err != nil && !backend.IsDefinite(err) {
		b.spent.add(l, f)
		return f.seen, sent{err}
	}
	if _, repeated := b.spent.find(l); repeated {
		// This answer may get lost too. After a term, no grant of the same call is valid.
		time.AfterFunc(l.TTL, func() { b.spent.remove(l) })
	}
	return f.seen, f.err
}

// spentOwners are the attempts that had an undo without an answer. The zero value is empty.
type spentOwners struct {
	mu       sync.Mutex
	failures map[attempt]failure
}

type attempt struct{ key, owner string }

func (s *spentOwners) add(l backend.Lease, f failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failures == nil {
		s.failures = make(map[attempt]failure)
	}
	s.failures[attempt{l.Key, l.Owner}] = f
}

func (s *spentOwners) find(l backend.Lease) (failure, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.failures[attempt{l.Key, l.Owner}]
	return f, ok
}

func (s *spentOwners) remove(l backend.Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.failures, attempt{l.Key, l.Owner})
}
