package conformance

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/bypass"
)

// LayerFault is something that works on the memory backend, and not through a layer over it.
type LayerFault struct {
	Method  string // of the backend, such as Wait
	Missing bool   // the layer does not offer the method; otherwise it gives a wrong result
	Detail  string
}

func (f LayerFault) String() string {
	if f.Missing {
		return f.Method + " is missing: " + f.Detail
	}
	return f.Method + " is wrong: " + f.Detail
}

// CheckLayer makes every call through a layer over the memory backend, and returns at most one fault
// for each method. Two instances of the layer stand for two processes. The layer has to accept keys
// that begin with "conformance/". If it is meant to refuse keys, pass some as refused: no call may
// then get them.
//
// It takes milliseconds, and needs no test. For a layer that keeps state or repeats calls, also
// use [Run] with a Harness that wraps a backend in it.
func CheckLayer(layer backend.Middleware, refused ...string) []LayerFault {
	var faults []LayerFault
	for _, c := range layerChecks {
		err := runLayerCheck(layer, refused, c.check)
		switch {
		case err == nil:
		case errors.Is(err, errors.ErrUnsupported) && c.cost != "":
			faults = append(faults, LayerFault{c.method, true, c.cost})
		case c.method == "Acquire": // every other check begins with one
			return []LayerFault{{c.method, false, err.Error()}}
		default:
			faults = append(faults, LayerFault{c.method, false, err.Error()})
		}
	}
	return faults
}

var layerChecks = []struct {
	method string
	check  func(*layerTrial) error
	cost   string // of the method's absence
}{
	{"Acquire", (*layerTrial).acquire, ""},
	{"Renew", (*layerTrial).renew, ""},
	{"Release", (*layerTrial).release, ""},
	{"Unwrap", (*layerTrial).unwrap, "the backend's largest term, its Close and its observer are hidden"},
	{"Wait", (*layerTrial).wait, "waiters poll, or bypass the layer and need a Renew for each grant"},
	{"AcquireBatch", (*layerTrial).batch, "groups and semaphores need a request for each key"},
	{"Probe", (*layerTrial).probe, "large semaphores need a request for each slot"},
	{"Park", (*layerTrial).park, "MinHold and Export end one term after the program does"},
	{"Transfer", (*layerTrial).transfer, "Export and Import fail"},
	{"Inspect", (*layerTrial).inspect, "Session.Inspect and Hold.Wanted fail"},
	{"Describe", (*layerTrial).describe, "Inspect does not say who holds a key"},
	{"Revoke", (*layerTrial).revoke, "Session.Revoke fails"},
	{"List", (*layerTrial).list, "Session.List fails"},
}

const layerKey, otherLayerKey = "conformance/a", "conformance/b"

// layerTrial is one check on a store of its own. It begins with layerKey held through b.
type layerTrial struct {
	ctx     context.Context
	begun   time.Time
	store   *memory.Backend
	b, peer backend.Backend
	refused []string
	down    atomic.Bool // the store is unavailable

	held   backend.Lease
	stored string // its key in the store
}

func runLayerCheck(layer backend.Middleware, refused []string, check func(*layerTrial) error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it panics: %v", p)
		}
	}()
	ctx, cancel := context.WithTimeout(bypass.Trust(context.Background()), 30*time.Second)
	defer cancel()
	t := &layerTrial{ctx: ctx, begun: time.Now(), store: memory.New(nil), refused: refused}
	link := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if t.down.Swap(false) {
			return backend.Reply{}, backend.ErrUnavailable
		}
		return c.Next(ctx)
	}})
	t.b, t.peer = layer(link(t.store)), layer(link(t.store))
	if t.held, err = t.b.Acquire(ctx, layerLease(layerKey)); err != nil {
		return fmt.Errorf("a free key is not granted: %v", err)
	}
	locks := t.locks()
	if len(locks) != 1 || t.held.Key != layerKey || t.held.TTL <= 0 {
		return fmt.Errorf("a grant of %q has key %q and term %v, and the store has %q", layerKey, t.held.Key, t.held.TTL, locks)
	}
	t.stored = locks[0]
	defer func() { _ = t.b.Release(ctx, t.held) }() // the layer may keep something for it
	return check(t)
}

func layerLease(key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: 10 * time.Minute, Start: time.Now()}
}

// locks returns the keys that are locked in the store.
func (t *layerTrial) locks() (keys []string) {
	all, _ := t.store.List(context.Background(), "")
	for _, l := range all {
		keys = append(keys, l.Key)
	}
	return keys
}

// state returns what the store knows of the held key.
func (t *layerTrial) state() backend.Inspection {
	seen, _ := t.store.Inspect(context.Background(), t.stored)
	return seen
}

// lasts checks that the store keeps the held key for as long as a call has promised.
func (t *layerTrial) lasts(d time.Duration) error {
	left := t.state().Left
	return require(left >= d-backend.Drift(d)-time.Since(t.begun), nil,
		"it promises %v, but the store frees the key after %v, so two may hold the lock", d, left.Round(time.Second))
}

// require returns nil if ok is true and err is nil. An ErrUnsupported stays one.
func require(ok bool, err error, format string, args ...any) error {
	switch {
	case err != nil:
		return fmt.Errorf("it fails where the backend does not: %w", err)
	case !ok:
		return fmt.Errorf(format, args...)
	}
	return nil
}

// takes checks a call that can take a free key: it locks what Acquire locks, and nothing that the
// layer refuses.
func (t *layerTrial) takes(take func(context.Context, backend.Lease) (backend.Lease, error), refused []string) error {
	if t.b.Release(t.ctx, t.held) != nil || t.state().Held {
		return nil // the check of Release names that
	}
	want := layerLease(layerKey)
	got, err := take(t.ctx, want)
	if err == nil && got.TTL == 0 { // a hint
		want.Ticket = got.Ticket
		got, err = t.peer.Acquire(t.ctx, want)
	}
	if err := t.successor(got, err); err != nil {
		return err
	}
	for _, key := range refused {
		if got, err := take(t.ctx, layerLease(key)); err == nil && got.TTL > 0 {
			return fmt.Errorf("it grants %q, which the layer is to refuse", key)
		}
	}
	return nil
}

// successor checks a grant of layerKey to the peer that has followed t.held.
func (t *layerTrial) successor(got backend.Lease, err error) error {
	switch locks := t.locks(); {
	case err != nil:
		return require(false, err, "")
	case len(locks) != 1 || locks[0] != t.stored:
		return fmt.Errorf("it locks %q where Acquire locks %q, so two may hold the lock", locks, t.stored)
	case got.Key != layerKey:
		return fmt.Errorf("its grant has the key %q, not the caller's %q", got.Key, layerKey)
	case got.Token <= t.held.Token && t.held.Token != 0:
		return fmt.Errorf("its token %d follows %d", got.Token, t.held.Token)
	}
	if err := t.lasts(got.TTL); err != nil {
		return err
	}
	if err := t.peer.Release(t.ctx, got); err != nil || t.state().Held {
		return fmt.Errorf("Release through the layer does not free its grant (error: %v)", err)
	}
	return nil
}

func (t *layerTrial) acquire() error {
	if _, err := t.peer.Acquire(t.ctx, layerLease(layerKey)); !errors.Is(err, backend.ErrHeld) {
		return fmt.Errorf("another process gets the error %v for a held key, not ErrHeld", err)
	}
	if again, err := t.b.Acquire(t.ctx, t.held); err != nil || again.Token != t.held.Token {
		return fmt.Errorf("a repeated call gets token %d after %d (error: %v)", again.Token, t.held.Token, err)
	}
	ended, cancel := context.WithCancel(t.ctx)
	cancel()
	if _, err := t.b.Acquire(ended, layerLease(otherLayerKey)); !errors.Is(err, context.Canceled) {
		return fmt.Errorf("a cancelled call gets the error %v, not that of its context", err)
	}
	other, err := t.b.Acquire(t.ctx, layerLease(otherLayerKey))
	if err != nil {
		return fmt.Errorf("%q is not granted while %q is held: %v", otherLayerKey, layerKey, err)
	}
	if t.b.Release(t.ctx, other) != nil || len(t.locks()) != 1 {
		return nil // the check of Release names that
	}
	return t.takes(t.peer.Acquire, t.refused)
}

func (t *layerTrial) renew() error {
	longer := t.held
	longer.TTL, longer.Start = time.Hour, time.Now()
	t.down.Store(true)
	switch err := t.b.Renew(t.ctx, longer); {
	case err == nil && t.state().Left <= t.held.TTL:
		return errors.New("it returns nil although the store has not renewed the lease")
	case err != nil && (!errors.Is(err, backend.ErrUnavailable) || backend.IsDefinite(err)):
		return fmt.Errorf("it turns the store's ErrUnavailable into %q", err)
	}
	err := t.b.Renew(t.ctx, longer)
	if err := cmp.Or(require(t.state().Left > t.held.TTL, err, "the store has not renewed the lease"), t.lasts(longer.TTL)); err != nil {
		return err
	}
	err = t.peer.Renew(t.ctx, layerLease(layerKey))
	return require(errors.Is(err, backend.ErrLost), nil, "another owner gets the error %v, not ErrLost", err)
}

func (t *layerTrial) release() error {
	stranger := layerLease(layerKey)
	stranger.Token = t.held.Token
	err := t.peer.Release(t.ctx, stranger)
	if !t.state().Held {
		return errors.New("another owner can free the key")
	}
	if released := t.b.Release(t.ctx, t.held); released != nil || t.state().Held {
		return fmt.Errorf("it leaves %q locked (error: %v)", t.stored, released)
	}
	return require(errors.Is(err, backend.ErrLost) || stranger.Token == 0, nil, "another owner gets the error %v, not ErrLost", err)
}

func (t *layerTrial) unwrap() error {
	if _, ok := backend.As[*memory.Backend](t.b); !ok {
		return errors.ErrUnsupported
	}
	return nil
}

func (t *layerTrial) wait() error {
	w, ok := backend.As[backend.Waiter](t.peer)
	if !ok {
		return errors.ErrUnsupported
	}
	refused := t.refused
	if !backend.Resolve(t.peer).MayWaitFirst() {
		refused = nil // an Acquire comes first
	}
	err := t.takes(w.Wait, refused)
	if _, own := t.peer.(backend.Waiter); err == nil && !own && !bypass.IsSafe(t.peer) {
		return errors.ErrUnsupported
	}
	return err
}

func (t *layerTrial) batch() error {
	if !backend.Resolve(t.peer).CanBatch() {
		return errors.ErrUnsupported
	}
	return t.takes(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		first := layerLease(otherLayerKey) // some layers look only at the first key
		results, err := t.peer.(backend.Batcher).AcquireBatch(ctx, []backend.Lease{first, want})
		if err != nil {
			return backend.Lease{}, err
		}
		if len(results) != 2 {
			return backend.Lease{}, fmt.Errorf("%d results for 2 leases", len(results))
		}
		_ = t.peer.Release(ctx, first)
		return results[1].Lease, results[1].Err
	}, t.refused)
}

func (t *layerTrial) probe() error {
	stamps, err := backend.Resolve(t.peer).Probe(t.ctx, []string{otherLayerKey, layerKey})
	return require(len(stamps) == 2 && stamps[0] == 0 && stamps[1] != 0, err, "a free and a held key have the stamps %v", stamps)
}

func (t *layerTrial) park() error {
	err := backend.Resolve(t.b).Park(t.ctx, t.held, time.Hour, backend.Holder{})
	return cmp.Or(require(t.state().Parked, err, "the store has not parked %q", t.stored), t.lasts(time.Hour))
}

func (t *layerTrial) transfer() error {
	if !backend.Resolve(t.peer).CanTransfer() {
		return errors.ErrUnsupported
	}
	return t.successor(backend.Resolve(t.peer).Transfer(t.ctx, t.held, layerLease(layerKey)))
}

func (t *layerTrial) inspect() error {
	seen, err := backend.Resolve(t.peer).Inspect(t.ctx, layerKey)
	return require(seen.Held && (seen.Token == 0 || seen.Token == t.held.Token), err,
		"a key that is held with token %d shows Held %v and token %d", t.held.Token, seen.Held, seen.Token)
}

func (t *layerTrial) describe() error {
	err := backend.Resolve(t.b).Describe(t.ctx, t.held, backend.Holder{Label: "conformance"})
	return require(t.state().Holder != nil, err, "the store has no description for %q", t.stored)
}

func (t *layerTrial) revoke() error {
	if t.held.Token == 0 {
		return errors.ErrUnsupported
	}
	_, err := backend.Resolve(t.peer).Revoke(t.ctx, layerKey, t.held.Token)
	return require(t.state().Revoked, err, "the store has not revoked %q", t.stored)
}

func (t *layerTrial) list() error {
	all, err := backend.Resolve(t.peer).List(t.ctx, strings.TrimSuffix(layerKey, "a"))
	return require(len(all) == 1 && all[0].Key == layerKey, err, "it lists %d keys, and not just %q", len(all), layerKey)
}
