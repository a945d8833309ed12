package mutex

import (
	"context"
	"slices"

	"github.com/distmutex/distmutex/backend"
)

// Group is several keys of a Session that are locked together, or not at all. Its methods
// may be called at the same time.
type Group struct {
	s    *Session
	keys []string // sorted, each once
}

// All returns the lock of several keys, such as both accounts of a transfer. Their order
// does not matter, and a key that is named twice is locked once. What is wrong with a key
// is the error of Hold.
//
// Two groups that share keys don't block each other for ever: every program locks keys in
// the order of their bytes. That holds for groups alone. Whoever locks one key after the
// other by hand, or a group while it holds another lock, can end up in a deadlock.
func (s *Session) All(keys ...string) *Group {
	keys = slices.Clone(keys)
	slices.Sort(keys)
	return &Group{s, slices.Compact(keys)}
}

// Hold waits until all keys are locked, as Leased.Hold waits for one. While it waits for
// the next key, it keeps those before. If one of them is lost meanwhile, it gives back all
// and starts anew. After an error nothing is locked.
func (g *Group) Hold(ctx context.Context) (*Holds, error) { return g.hold(ctx, false) }

// TryHold locks all keys, or returns ErrHeld at once if another holds one of them.
func (g *Group) TryHold(ctx context.Context) (*Holds, error) { return g.hold(ctx, true) }

// Do calls f while all keys are locked, as Leased.Do does for one. The holds have the token
// of each key.
func (g *Group) Do(ctx context.Context, f func(ctx context.Context, hs *Holds) error) error {
	hs, err := g.Hold(ctx)
	if err != nil {
		return err
	}
	return runAndUnlock(ctx, hs, func(ctx context.Context) error { return f(ctx, hs) })
}

func (g *Group) hold(ctx context.Context, try bool) (*Holds, error) {
	if len(g.keys) == 0 {
		return nil, invalid("Keys", "are none")
	}
	for _, key := range g.keys {
		if err := backend.ValidateKey(key); err != nil {
			return nil, err
		}
		if g.s.holder(key).ownsContext(ctx) {
			return nil, withKey("lock", key, errNested)
		}
	}
	return g.s.gather(ctx, func(ctx context.Context, hs *Holds) error {
		for _, key := range g.keys {
			h, err := g.s.lock(ctx, request{key: key, try: try})
			if err != nil {
				return err
			}
			hs.add(h)
		}
		return nil
	})
}

// holder is who of this session holds key, or nil.
func (s *Session) holder(key string) *Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.gates[key]; g != nil {
		return g.holder
	}
	return nil
}
