package redis

import (
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// outcome is the meaning of a reply. Scripts use different numbers for the same outcome; script.go
// translates them.
type outcome uint8

const (
	// succeeded means that the lock was granted, renewed or released. For a waiter it means that an
	// attempt has a chance now.
	succeeded outcome = iota + 1

	grantedAsProposed // granted, with the token that the client proposed
	lockFree          // nobody holds the lock
	lockTaken         // another owner holds the lock, or it is reserved for another waiter
	lockRevoked       // an operator took the lock from its holder, whose term is not over yet

	// lockParked means that the holder has parked the lock. In reply to a renewal it means only
	// that the lock may be parked.
	lockParked

	notOwned      // the lock is free or taken, and the reply does not say which
	ownerReleased // refused, since this owner was released before
)

// reply is a server's answer. Its form says which fields are set.
type reply struct {
	outcome  outcome
	token    backend.Token // the token of the grant or the holder; otherwise the key's last token
	first    backend.Token // the first token of the granted range
	left     time.Duration // the holder's remaining term; negative if endless
	time     time.Time     // the server's clock
	position int64         // the number of waiters ahead; negative if not queued, or unknown
	joinedAt int64         // when the caller joined the queue, in microseconds of server time
	text     string        // the holder's description

	readers int64 // how many readers hold the lock
	shared  bool  // readers hold the lock; after a grant, the caller is one of them
	foreign bool  // the holder may use another library, whose release notifies nobody

	quarantineErr error // a *quorum.UncountedError if the node is quarantined

	// sentAgain is true if the client repeated a release. The reply then belongs to the last
	// request.
	sentAgain bool
}

type replyField uint8

const (
	tokenField replyField = iota
	firstField
	leftField
	timeField
	positionField
	joinedAtField
	textField
	readersField
)

// replyForms maps each status that a script can return to the form of its reply. Any other reply
// says nothing about the lock, so it yields errUnexpectedReply, and never a definite answer such as
// a refusal or a loss.
type replyForms map[int64]replyForm

// replyForm says what a status means, and which values follow it in the reply.
type replyForm struct {
	outcome outcome
	fields  []replyField
	shared  bool
	foreign bool
}

func newForm(o outcome, fields ...replyField) replyForm { return replyForm{outcome: o, fields: fields} }

func (f replyForm) heldByReaders() replyForm {
	f.shared = true
	return f
}

func (f replyForm) heldByOtherLibrary() replyForm {
	f.foreign = true
	return f
}

// with returns a copy of f that has one more status.
func (f replyForms) with(status int64, more replyForm) replyForms {
	all := maps.Clone(f)
	all[status] = more
	return all
}

// errUnexpectedReply is the error for a reply that the client does not understand. The error never
// quotes the reply, which might contain a lease's secret Owner.
var errUnexpectedReply = errors.New("unexpected reply from the server")

// maxReportedTTL caps the remaining term in a reply. It is longer than any lock lasts.
const maxReportedTTL = 1000 * backend.MaxTTL

func (f replyForms) parse(values []any) (reply, error) {
	if len(values) == 0 {
		return reply{}, fmt.Errorf("%w: it is empty", errUnexpectedReply)
	}
	status, ok := values[0].(int64)
	form, known := f[status]
	if !ok || !known || len(form.fields) != len(values)-1 {
		return reply{}, fmt.Errorf("%w: %d values after status %d", errUnexpectedReply, len(values)-1, status)
	}
	r := reply{outcome: form.outcome, shared: form.shared, foreign: form.foreign}
	for i, field := range form.fields {
		if err := r.set(field, values[1+i]); err != nil {
			return reply{}, err
		}
	}
	isGrant := len(form.fields) > 0 && r.outcome == succeeded
	badToken := r.token == 0 || r.first > r.token
	if isGrant && badToken {
		return reply{}, fmt.Errorf("%w: a grant without a token, or with one below its first", errUnexpectedReply)
	}
	return r, nil
}

// set parses the value of one field. Scripts return tokens as strings, since Lua could round a
// number.
func (r *reply) set(kind replyField, v any) error {
	if kind == leftField || kind == positionField || kind == readersField {
		n, ok := v.(int64)
		if !ok {
			return fmt.Errorf("%w: %T in place of a number", errUnexpectedReply, v)
		}
		switch kind {
		case leftField:
			r.left = time.Duration(min(max(n, -1), maxReportedTTL.Milliseconds())) * time.Millisecond
		case positionField:
			r.position = max(n, -1)
		default:
			r.readers = max(n, 0)
		}
		return nil
	}
	if n, ok := v.(int64); ok && kind == timeField && n >= 0 && n <= int64(backend.MaxToken) {
		r.time = time.UnixMicro(n)
		return nil
	}
	text, ok := v.(string)
	if kind == textField && ok {
		r.text = text
		return nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n > uint64(backend.MaxToken) {
		return fmt.Errorf("%w: %T in place of a number up to 2^53", errUnexpectedReply, v)
	}
	switch kind {
	case tokenField:
		r.token = backend.Token(n)
	case firstField:
		r.first = backend.Token(n)
	case joinedAtField:
		r.joinedAt = int64(n)
	default:
		r.time = time.UnixMicro(int64(n))
	}
	return nil
}
