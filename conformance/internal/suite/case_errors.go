package suite

import (
	"context"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

var errorsChecks = []check{
	{"errors/kinds", lawErrors, "Held, lost, cancelled, late and invalid are five different errors.", needNothing, errorsKinds},
	{"errors/text", lawErrors, "An error names the key and never an owner.", needNothing, errorsText},
}

// errorSample is an error that a caller has provoked, and what errors.Is must find in it.
type errorSample struct {
	what   string
	err    error
	target error // the sentinel that err must match; nil if err must be an InvalidError
}

// failureKind returns Proof, unless the sample's call may have timed out.
func (k errorSample) failureKind() stall.FailureKind {
	if k.target == context.Canceled || k.target == context.DeadlineExceeded {
		return stall.Proof
	}
	return proofIfAnswered(k.err)
}

func collectErrors(t *trial) []errorSample {
	ended := endedContexts(t)
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	other := t.newLease(longTTL)
	bad := other
	bad.TTL = 1
	other.Token = max(held.Token, 1)
	_, refused := t.tryAcquire(t.b, t.newLease(longTTL))
	kinds := []errorSample{{"Acquire of a key that another holds", refused, backend.ErrHeld}}
	add := func(what string, ctx context.Context, l backend.Lease, is error, verbs ...string) {
		for _, verb := range verbs {
			call := verbsOf(t.b)[verb]
			if call == nil {
				continue // no Waiter
			}
			l := l
			l.Owner = t.newLease(longTTL).Owner // each attempt needs a new owner
			if verb == "Acquire" || verb == "Wait" {
				l.Token = 0 // clear it: a backend without tokens would refuse a nonzero Token
			}
			err := call(ctx, l)
			if ctx == t.ctx && t.isOutcomeUnknown(err) {
				err = t.retryUnknown(func() error { return call(ctx, l) })
			}
			kinds = append(kinds, errorSample{verb + " " + what, err, is})
		}
	}
	add("of another's lease", t.ctx, other, backend.ErrLost, "Renew", "Release")
	add("under a cancelled context", ended[context.Canceled], other, context.Canceled, "Acquire", "Renew", "Release", "Wait")
	add("after the deadline", ended[context.DeadlineExceeded], other, context.DeadlineExceeded, "Acquire", "Renew", "Release", "Wait")
	add("with a term of 1 ns", t.ctx, bad, nil, "Acquire", "Renew", "Release", "Wait")
	t.wantHeldThenRelease(t.b, held)
	return kinds
}

func errorsKinds(t *trial) {
	for _, k := range collectErrors(t) {
		if _, got := errors.AsType[*backend.InvalidError](k.err); got != (k.target == nil) {
			t.fail(k.failureKind(), "%s: %v: is it an InvalidError: %v, want %v", k.what, k.err, got, k.target == nil)
		}
		if backend.IsDefinite(k.err) && errors.Is(k.err, backend.ErrUnavailable) {
			t.fail(k.failureKind(), "%s: %v: an answer is marked as ErrUnavailable", k.what, k.err)
		}
		for _, is := range []error{backend.ErrHeld, backend.ErrLost, context.Canceled, context.DeadlineExceeded} {
			if got := errors.Is(k.err, is); got != (is == k.target) {
				t.fail(k.failureKind(), "%s: %v: errors.Is(%q) is %v, want %v", k.what, k.err, is, got, is == k.target)
			}
		}
	}
}

func errorsText(t *trial) {
	for _, k := range collectErrors(t) {
		if k.err == nil {
			t.fail(k.failureKind(), "%s: nil, want an error", k.what)
			continue
		}
		if k.target != nil && !strings.Contains(k.err.Error(), t.key) {
			t.fail(k.failureKind(), "%s: %q does not name the key %q", k.what, k.err, t.key)
		}
		for _, owner := range t.owners {
			if how := encodingIn(k.err.Error(), owner); how != "" {
				t.fail(k.failureKind(), "%s: the error gives an owner away, as %s", k.what, how)
			}
		}
	}
}

// encodingIn returns the usual encoding in which text shows owner, or "" if there is none.
func encodingIn(text, owner string) string {
	raw := []byte(owner)
	encodings := map[string]string{
		owner:                               "text",
		hex.EncodeToString(raw):             "hex",
		strings.Trim(fmt.Sprint(raw), "[]"): "a list of bytes",
		fmt.Sprintf("% x", raw):             "hex",
		strings.ReplaceAll(fmt.Sprintf("% #x", raw), " ", ", "): "a list of bytes",
	}
	// These encodings work on groups of bytes. In a longer value, the owner may begin anywhere in
	// a group. Fifteen bytes make whole groups for both.
	for skip := range 5 {
		part := raw[skip : skip+15]
		encodings[base64.StdEncoding.EncodeToString(part)] = "base64"
		encodings[base32.StdEncoding.EncodeToString(part)] = "base32"
	}
	for encoded, name := range encodings {
		if strings.Contains(strings.ToLower(text), strings.ToLower(encoded)) {
			return name
		}
	}
	return ""
}
