package backend

import (
	"context"
	"time"
)

// Passthrough is a layer that passes on every call but Wait and batches. It is for embedding in a
// layer that changes neither keys, owners nor tokens.
//
// Deprecated: Use [NewLayer], whose layers see every call.
type Passthrough struct{ Backend }

// Unwrap returns the Backend.
func (p Passthrough) Unwrap() Backend { return p.Backend }

// Inspect implements [Inspector].
func (p Passthrough) Inspect(ctx context.Context, key string) (Inspection, error) {
	return Inspect(ctx, p.Backend, key)
}

// Describe implements [Describer].
func (p Passthrough) Describe(ctx context.Context, held Lease, by Holder) error {
	return Describe(ctx, p.Backend, held, by)
}

// Revoke implements [Revoker].
func (p Passthrough) Revoke(ctx context.Context, key string, token Token) (left time.Duration, err error) {
	return Revoke(ctx, p.Backend, key, token)
}

// Transfer implements [Transferrer].
func (p Passthrough) Transfer(ctx context.Context, from, to Lease) (Lease, error) {
	return Transfer(ctx, p.Backend, from, to)
}

// Park implements [Parker].
func (p Passthrough) Park(ctx context.Context, held Lease, d time.Duration, by Holder) error {
	return Park(ctx, p.Backend, held, d, by)
}

// List implements [Lister].
func (p Passthrough) List(ctx context.Context, prefix string) ([]Listing, error) {
	return List(ctx, p.Backend, prefix)
}

// Deprecated: Use [Resolve] and [Stack.CanBatch].
func CanBatch(b Backend) bool { return (&Stack{top: b}).CanBatch() }

// Deprecated: Use [Resolve] and [Stack.AcquireBatch].
func AcquireBatch(ctx context.Context, b Backend, wants []Lease) ([]Result, error) {
	return (&Stack{top: b}).AcquireBatch(ctx, wants)
}

// Deprecated: Use [Resolve] and [Stack.Probe].
func Probe(ctx context.Context, b Backend, keys []string) ([]Stamp, error) {
	return (&Stack{top: b}).Probe(ctx, keys)
}

// Deprecated: Use [Resolve] and [Stack.Park], which also verifies the answer if the call may have
// bypassed a layer of middleware.
func Park(ctx context.Context, b Backend, held Lease, d time.Duration, by Holder) error {
	return resolveUnchecked(b).Park(ctx, held, d, by)
}

// Deprecated: Use [Resolve] and [Stack.Transfer], which also verifies the answer if the call may
// have bypassed a layer of middleware.
func Transfer(ctx context.Context, b Backend, from, to Lease) (Lease, error) {
	return resolveUnchecked(b).Transfer(ctx, from, to)
}

// Deprecated: Use [Resolve] and [Stack.CanTransfer].
func CanTransfer(b Backend) bool { return resolveUnchecked(b).CanTransfer() }

// Deprecated: Use [Resolve] and [Stack.Describe].
func Describe(ctx context.Context, b Backend, held Lease, by Holder) error {
	return resolveUnchecked(b).Describe(ctx, held, by)
}

// Deprecated: Use [Resolve] and [Stack.Inspect].
func Inspect(ctx context.Context, b Backend, key string) (Inspection, error) {
	return resolveUnchecked(b).Inspect(ctx, key)
}

// Deprecated: Use [Resolve] and [Stack.List].
func List(ctx context.Context, b Backend, prefix string) ([]Listing, error) {
	return resolveUnchecked(b).List(ctx, prefix)
}

// Deprecated: Use [Resolve] and [Stack.Revoke].
func Revoke(ctx context.Context, b Backend, key string, token Token) (left time.Duration, err error) {
	return resolveUnchecked(b).Revoke(ctx, key, token)
}
