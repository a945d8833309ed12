package layercheck

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/stall"
	"github.com/distmutex/distmutex/internal/bypass"
)

const heldKey, otherKey = "conformance/a", "conformance/b"

// checkTimeout is the time after which the context of a check ends.
const checkTimeout = 30 * time.Second

// trial is the state of one check, with its own store. At the start, client b holds heldKey.
type trial struct {
	ctx         context.Context
	begun       time.Time
	store       *memory.Backend
	b, peer     backend.Backend
	refusedKeys []string
	link        *Link

	held      backend.Lease
	storedKey string        // the name of heldKey in the store
	other     backend.Lease // a lease that asks for otherKey
}

func runCheck(layer backend.Middleware, link *Link, refused []string, check checkFunc) (err error) {
	ctx, cancel := context.WithTimeout(bypass.Trust(context.Background()), checkTimeout)
	defer cancel()
	t := &trial{ctx: ctx, begun: time.Now(), store: memory.New(nil), refusedKeys: refused, link: link}
	t.other = newLease(otherKey)
	t.b = layer(t.link.To(t.store))
	t.peer = layer(t.link.To(t.store))
	if t.held, err = t.b.Acquire(ctx, newLease(heldKey)); err != nil {
		return fmt.Errorf("a free key is not granted: %v", err)
	}
	locks := t.lockedKeys()
	if len(locks) != 1 || t.held.Key != heldKey || t.held.TTL <= 0 {
		return fmt.Errorf("a grant of %q has key %q and term %v, and the store has %q", heldKey, t.held.Key, t.held.TTL, locks)
	}
	t.storedKey = locks[0]
	defer func() { _ = t.b.Release(ctx, t.held) }() // lets the layer drop its state for the lease
	return check(t)
}

func newLease(key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: 10 * time.Minute, Start: time.Now()}
}

// lockedKeys returns the keys that are locked in the store.
func (t *trial) lockedKeys() (keys []string) {
	all, _ := t.store.List(context.Background(), "")
	for _, l := range all {
		keys = append(keys, l.Key)
	}
	return keys
}

// inspectStore returns what the store knows of the held key.
func (t *trial) inspectStore() backend.Inspection {
	seen, _ := t.store.Inspect(context.Background(), t.storedKey)
	return seen
}

// releaseWorks releases t.held, and reports whether that worked. checkRelease reports failures.
func (t *trial) releaseWorks() bool {
	return t.b.Release(t.ctx, t.held) == nil && !t.inspectStore().Held
}

// checkLockedFor checks that the store keeps the held key for as long as a call has promised.
func (t *trial) checkLockedFor(d time.Duration) error {
	left := t.inspectStore().Left
	return require(left >= d-backend.Drift(d)-time.Since(t.begun), nil,
		"it promises %v, but the store frees the key after %v, so two may hold the lock", d, left.Round(time.Second))
}

// require returns an error unless ok is true and err is nil. It wraps err, for errors.Is.
func require(ok bool, err error, format string, args ...any) error {
	switch {
	case err != nil:
		return fmt.Errorf("it fails where the backend does not: %w", err)
	case !ok:
		return fmt.Errorf(format, args...)
	}
	return nil
}

// checkTakesFreeKey checks that take locks the same stored key as Acquire, and denies refused keys.
func (t *trial) checkTakesFreeKey(take func(context.Context, backend.Lease) (backend.Lease, error), refused []string) error {
	if !t.releaseWorks() {
		return nil
	}
	want := newLease(heldKey)
	got, err := take(t.ctx, want)
	if err == nil && got.TTL == 0 { // Wait returned without a grant
		want.Ticket = got.Ticket
		got, err = t.peer.Acquire(t.ctx, want)
	}
	if err := t.checkNextGrant(got, err); err != nil {
		return err
	}
	for _, key := range refused {
		if got, err := take(t.ctx, newLease(key)); err == nil && got.TTL > 0 {
			return fmt.Errorf("it grants %q, which the layer is to refuse", key)
		}
	}
	return nil
}

// checkNextGrant checks the key, token and TTL that the peer got after t.held, then releases it.
func (t *trial) checkNextGrant(got backend.Lease, err error) error {
	switch locks := t.lockedKeys(); {
	case err != nil:
		return require(false, err, "")
	case len(locks) != 1 || locks[0] != t.storedKey:
		return fmt.Errorf("it locks %q where Acquire locks %q, so two may hold the lock", locks, t.storedKey)
	case got.Key != heldKey:
		return fmt.Errorf("its grant has the key %q, not the caller's %q", got.Key, heldKey)
	case got.Token <= t.held.Token:
		return fmt.Errorf("its token %d follows %d", got.Token, t.held.Token)
	}
	if err := t.checkLockedFor(got.TTL); err != nil {
		return err
	}
	if err := t.peer.Release(t.ctx, got); err != nil || t.inspectStore().Held {
		return fmt.Errorf("a Release through the layer does not free its grant (error: %v)", err)
	}
	return nil
}

// checkFunc is one check of a layer. It returns errors.ErrUnsupported if a feature is missing.
type checkFunc func(*trial) error

// inBackground runs call in a goroutine, and returns a channel that receives its error.
func inBackground(call func() error) <-chan error {
	answer := make(chan error, 1)
	go func() { answer <- catchPanic(call) }()
	return answer
}

func answersPromptly(answer <-chan error) bool {
	return stall.Eventually(stall.PromptCallLimit, func() bool { return len(answer) > 0 })
}

func catchPanic(call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it panics: %v", p)
		}
	}()
	return call()
}
