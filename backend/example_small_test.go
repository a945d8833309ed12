package backend_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// Backend keeps leases in a map. Its zero value is ready to use. To use another store, replace
// update by one request to that store, such as a script.
type Backend struct {
	mu      sync.Mutex
	records map[string]record
}

// A record stays when its lease has ended, so that the key's next token is larger.
type record struct {
	owner string // empty if the key is free
	token backend.Token
	end   time.Time
}

// Acquire grants a free key. It also grants a key again to its owner, whose first reply may have
// been lost.
func (b *Backend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	err := b.update(ctx, "acquire", want, func(r *record) error {
		if r.owner == "" {
			if r.token == backend.MaxToken {
				return errors.New("the key has used its last token")
			}
			r.owner = want.Owner
			r.token++
		}
		if r.owner != want.Owner {
			return backend.ErrHeld
		}
		r.extend(want)
		want.Token = r.token
		want.First = 0 // the lease has this one token, and no range of them
		return nil
	})
	if err != nil {
		return backend.Lease{}, err
	}
	return want, nil
}

// Renew extends a lease that its owner still holds.
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	return b.update(ctx, "renew", held, func(r *record) error {
		if r.owner != held.Owner {
			return backend.ErrLost
		}
		r.extend(held)
		return nil
	})
}

// Release frees the key if this owner holds it.
func (b *Backend) Release(ctx context.Context, held backend.Lease) error {
	receipt := backend.BeginRelease(ctx)
	return b.update(ctx, "release", held, func(r *record) error {
		if r.owner != held.Owner {
			receipt.NoteGone() // so that Unlock can report the loss
			return backend.ReleaseAnswer(held, r.owner != "")
		}
		*r = record{token: r.token}
		return nil
	})
}

// extend makes the lease last for l.TTL from now. It never shortens a lease, and never lowers the
// token.
func (r *record) extend(l backend.Lease) {
	r.token = max(r.token, l.Token)
	if end := time.Now().Add(l.TTL); end.After(r.end) {
		r.end = end
	}
}

// update checks a call, and changes the record of its key in one atomic step.
func (b *Backend) update(ctx context.Context, op string, l backend.Lease, change func(*record) error) error {
	if err := l.Validate(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return backend.WrapError(ctx, op, l.Key, "", err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.records[l.Key]
	if !time.Now().Before(r.end) {
		r.owner = "" // the lease has expired
	}
	if err := change(&r); err != nil {
		return backend.WrapError(ctx, op, l.Key, "", err)
	}
	if b.records == nil {
		b.records = map[string]record{}
	}
	b.records[l.Key] = r
	return nil
}

// This is a whole backend. Package mutex adds waiting, renewals and the rest.
func Example() {
	ctx := context.Background()
	locks, err := mutex.NewSession(new(Backend), nil)
	if err != nil {
		panic(err)
	}
	defer locks.Close(ctx)

	m := locks.Mutex("report")
	if err := m.Lock(ctx); err != nil {
		panic(err)
	}
	fmt.Println("the report is ours")
	if err := m.Unlock(ctx); err != nil {
		panic(err)
	}
	// Output: the report is ours
}
