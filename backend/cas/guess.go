package cas

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	guessFor   = 30 * time.Second       // after a reading of the store's clock
	guessSlack = 50 * time.Millisecond  // for the request's way to the store
	slowRead   = 200 * time.Millisecond // such a read says too little about the clock
	maxFreed   = 1024
)

// guesser predicts the read before a grant, for a store that is an EntrySwapper: the record is the
// one that this client's Release has left, or there is none. The store checks the guess, so a wrong
// one costs a request and nothing else. A nil guesser never guesses.
type guesser struct {
	store EntrySwapper

	mu    sync.Mutex
	freed map[string]Entry
	right bool // the last guess was, or would have been

	earliest, latest time.Time // the bounds of the store's clock at the local time at
	at               time.Time
}

func newGuesser(s Store) *guesser {
	if swapper, ok := s.(EntrySwapper); ok {
		return &guesser{store: swapper, freed: make(map[string]Entry)}
	}
	return nil
}

// guess returns what a read of key would. It returns false if guesses don't pay at present.
func (g *guesser) guess(key string) (Entry, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	e, age := g.freed[key], time.Since(g.at)
	drift := age / 1000
	e.Earliest, e.Latest = g.earliest.Add(age-drift), g.latest.Add(age+drift+guessSlack)
	return e, g.right && age < guessFor
}

// saw notes the result of a read before a grant.
func (g *guesser) saw(key string, s *state) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.right = g.freed[key].Version == s.version && !s.latest.IsZero() && s.took < slowRead
	g.earliest, g.latest, g.at = s.earliest, s.latest.Add(s.took), s.asked.Add(s.took)
	delete(g.freed, key)
}

// tried notes the result of a grant that was guessed.
func (g *guesser) tried(key string, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.right = err == nil; g.right {
		delete(g.freed, key)
	}
}

// released notes that this client has freed a key by writing s.
func (g *guesser) released(key string, s *state) {
	if g == nil || len(s.Queue) > 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.freed) >= maxFreed {
		clear(g.freed)
	}
	g.freed[key] = Entry{Data: s.data, Version: s.version}
}

// grantUnread tries to grant a free key with a single request. If it is not done, the caller reads.
func (c *call) grantUnread(ctx context.Context, me string, want backend.Lease) (got backend.Lease, done bool, err error) {
	// The tracker knows a key that was last seen taken, or for which a write may be under way.
	if c.guesser == nil || c.seen.knows(c.key) || c.opts.Check == nil && !c.trusted.Load() {
		return got, false, nil
	}
	e, ok := c.guesser.guess(c.key)
	if !ok {
		return got, false, nil
	}
	s, err := c.stateOf(c.key, Entry{Data: e.Data, Version: e.Version, Earliest: e.Earliest, Latest: e.Earliest})
	if err != nil || s.isRetired(me) {
		return got, false, nil
	}
	// The store's time is the token that a read would lead to, if it reaches the counter and the floor.
	s.clock = max(s.clock, s.Token+1, want.Token)
	s.asked, s.earliest, s.latest, s.guessed = time.Now(), time.UnixMicro(int64(s.clock)), e.Latest, true
	if s.lookIsDue(want.TTL) {
		return got, false, nil
	}
	// A look may be due in the next second, so a write that arrives then has to fail.
	if next := time.UnixMicro(int64(s.Token)).Truncate(time.Second).Add(time.Second); s.version != "" && next.After(s.earliest) && next.Before(s.latest) {
		if likely := e.Earliest.Add((e.Latest.Sub(e.Earliest) - guessSlack) / 2); !likely.Before(next) {
			return got, false, nil
		}
		s.latest = next
	}
	if latest := s.latest.UnixMicro(); latest < int64(s.clock) || latest != int64(tokenAt(latest)) {
		return got, false, nil
	}
	s.clock = pendingToken
	if got, err = s.grant(me, want); err != nil {
		return got, false, nil
	}
	err = c.write(ctx, s)
	if c.guesser.tried(c.key, err); err != nil {
		return backend.Lease{}, !errors.Is(err, ErrConflict), c.fail(ctx, err)
	}
	got.Token, got.First = s.Token, s.First
	return got, true, nil
}

// pendingToken stands for the token until the store has filled it in. An estimate would not do: after
// a lost record, one that is behind the store's clock is below the last token, and one that is ahead
// is above the next.
const pendingToken = backend.MaxToken

var pendingText = strconv.AppendInt(nil, int64(pendingToken), 10)

// swapGuessed writes data, which encode s, and gives s the token that the store has filled in. It
// returns the new version and data.
func (c *call) swapGuessed(ctx context.Context, s *state, data []byte) (string, []byte, error) {
	parts := bytes.Split(data, pendingText) // a new lease has no text of a user's
	e, err := c.guesser.store.SwapEntry(ctx, c.key, Entry{Data: s.data, Version: s.version, Earliest: s.earliest, Latest: s.latest}, parts)
	if err != nil {
		return "", nil, err
	}
	written, err := parse(e.Data)
	if err != nil {
		return "", nil, err
	}
	s.clock, s.Token, s.First, s.Holder = written.Token, written.Token, written.First, written.Holder
	return e.Version, e.Data, nil
}
