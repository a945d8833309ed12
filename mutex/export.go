package mutex

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Credential is a hold on its way to another process, from Hold.Export to Session.Import.
// Whoever has it can take the lock, so treat it as a password. string(c) is the text for a
// message; logs and package fmt show a placeholder.
type Credential string

const hidden = "<credential of a hold>"

// Format implements fmt.Formatter, and shows nothing of the text, whatever the verb.
func (Credential) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, hidden) }

// LogValue implements slog.LogValuer likewise.
func (Credential) LogValue() slog.Value { return slog.StringValue(hidden) }

// credentialForm is the first part of a Credential; a later form has another number.
const credentialForm = "distmutex1"

func newCredential(l backend.Lease) Credential {
	text := base64.RawURLEncoding.EncodeToString
	return Credential(strings.Join([]string{credentialForm, text([]byte(l.Key)), text([]byte(l.Owner)), strconv.FormatInt(int64(l.Token), 10)}, "."))
}

// lease is what a Credential gives a right to.
func (c Credential) lease(ttl time.Duration) (backend.Lease, error) {
	parts := strings.Split(string(c), ".")
	if len(parts) != 4 || parts[0] != credentialForm {
		return backend.Lease{}, invalid("Credential", "is not of Hold.Export")
	}
	key, badKey := base64.RawURLEncoding.DecodeString(parts[1])
	owner, badOwner := base64.RawURLEncoding.DecodeString(parts[2])
	token, badToken := strconv.ParseInt(parts[3], 10, 64)
	l := backend.Lease{Key: string(key), Owner: string(owner), Token: backend.Token(token), TTL: ttl}
	if errors.Join(badKey, badOwner, badToken, l.Validate()) != nil {
		return backend.Lease{}, invalid("Credential", "was cut short or changed")
	}
	return l, nil
}

// Export gives the hold to another process, which gets it by Session.Import: from a web
// request to a worker, or from one step of a workflow to the next. Nobody else has the lock
// in between.
//
// It renews the lease once, for the time that the message may take, and says until when
// the credential is good. That is at least Options.TTL, and at most what the backend allows
// (backend.MaxTTLOf). Then the hold has ended here, and its contexts too. Unlock is still to
// be called, for the next goroutine of the session; it returns nil and sends nothing.
//
// After an error the hold goes on as before. It is errors.ErrUnsupported if the backend
// can't do it (backend.Transferrer).
func (h *Hold) Export(ctx context.Context, travel time.Duration) (c Credential, until time.Time, err error) {
	if !backend.CanTransfer(h.s.backend) {
		return "", until, withKey("export", h.Key(), errors.ErrUnsupported)
	}
	h.mu.Lock()
	defer h.unlockAndReport()
	if err := h.lasting("export"); err != nil {
		return "", until, err
	}
	bound, cancel := context.WithTimeout(ctx, h.term.validUntil(h.s.clock.now())-h.s.clock.now().at)
	defer cancel()
	h.exporting = true // so no renewal begins
	defer func() {
		h.exporting = false
		if err != nil && h.state == held {
			now := h.s.clock.now()
			valid := h.term.validUntil(now)
			if h.s.opts.RenewEvery >= 0 {
				h.planRetry(now.at, valid)
			}
			h.schedule(h.nextTick(valid) - now.at)
		}
	}()
	if err := h.beginCall(bound); err != nil {
		return "", until, unanswered("export", h.Key(), ctx, err)
	}
	defer h.endCall()
	if err := h.lasting("export"); err != nil {
		return "", until, err
	}
	t, clock := h.term, time.Now()
	t.lease.Start, t.start = clock, h.s.clock.moment(clock)
	t.lease.TTL = min(max(travel.Truncate(time.Millisecond), h.s.opts.TTL), backend.MaxTTLOf(h.s.backend))
	h.cancelRenewal = cancel
	err = h.call(ctx, bound, OpRenew, h.s.backend.Renew, t.lease)
	h.cancelRenewal = nil
	if err != nil {
		if errors.Is(err, ErrLost) {
			h.lose(h.s.clock.now().at, Taken, err)
			err = h.lostError()
		}
		return "", until, err
	}
	if err := h.lasting("export"); err != nil {
		return "", until, err
	}
	h.leaseState = exported
	h.end(unlocked, h.s.clock.now().at)
	h.cohort.timer.stop()
	return newCredential(t.lease), t.lease.Until(), nil
}

// lasting says why the hold has ended, if it has. h.mu is held.
func (h *Hold) lasting(op string) error {
	h.checkExpiry(h.s.clock.now())
	if h.state == unlocked {
		return withKey(op, h.Key(), ErrNotLocked)
	}
	return h.lostError()
}
