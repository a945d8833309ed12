package redis

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// The status with which replies of scripts begin. The head of each script has the details.
const (
	asProposed = 2  // acquire: yes, with the token that was proposed
	yes        = 1  // granted, or done
	gone       = 0  // the lock is free; acquire, stand, wait and queue: another holds it
	otherwise  = -1 // another holds it; acquire and stand: this owner was released before
	unknown    = -2 // acquire: the marker has changed; inspect: the lock was revoked
)

// errReply never contains the reply, which might be an owner.
var errReply = errors.New("unexpected reply from the server")

// forever is longer than any lock lasts.
const forever = 1000 * backend.MaxTTL

// reply is the reply of a script.
type reply struct {
	status   int64
	token    backend.Token // acquire: of the grant, or the last one of the key
	first    backend.Token // acquire: the first of the tokens that the grant comprises
	left     time.Duration // held by another: the rest of the term; negative: it has none
	time     time.Time     // acquire, stand: the server's clock
	position int64         // stand: how many waiters are before the caller; negative: it is not in the line
	came     int64         // stand: when the caller joined, in microseconds of the server's clock
	text     string        // inspect: what the holder says of itself

	uncounted error // acquire: why a guarded node's answer does not count
}

// answers has the form of the values after each status:
//
//	t  a token
//	f  the first token of the grant
//	l  the rest of the term in milliseconds
//	p  a position in the line, or the number of waiters
//	a  when the caller joined the line
//	c  the server's clock
//	s  a text
//
// A reply in any other form says nothing about the lock. It is an error of its own, and not
// a refusal or a loss, which are definite.
type answers map[int64]string

var (
	acquireAnswers = answers{asProposed: "c", yes: "tcf", gone: "tlc", otherwise: "tc"}
	guardedAnswers = answers{asProposed: "c", yes: "tcf", gone: "tlc", otherwise: "tc", unknown: ""}
	statusAnswers  = answers{yes: "", gone: "", otherwise: ""}
)

func (a answers) read(vs []any) (r reply, err error) {
	if len(vs) == 0 {
		return reply{}, fmt.Errorf("%w: it is empty", errReply)
	}
	status, ok := vs[0].(int64)
	form, known := a[status]
	if !ok || !known || len(form) != len(vs)-1 {
		return reply{}, fmt.Errorf("%w: %d values after status %d", errReply, len(vs)-1, status)
	}
	r.status = status
	for i, v := range vs[1:] {
		if err := r.fill(form[i], v); err != nil {
			return reply{}, err
		}
	}
	if form != "" && status == yes && (r.token == 0 || r.first > r.token) {
		return reply{}, fmt.Errorf("%w: a grant without a token, or with one below its first", errReply)
	}
	return r, nil
}

// fill reads one value.
func (r *reply) fill(kind byte, v any) error {
	if kind == 'l' || kind == 'p' {
		n, ok := v.(int64)
		if !ok {
			return fmt.Errorf("%w: %T in place of a number", errReply, v)
		}
		if kind == 'l' {
			r.left = time.Duration(min(max(n, -1), forever.Milliseconds())) * time.Millisecond
		} else {
			r.position = max(n, -1)
		}
		return nil
	}
	if n, ok := v.(int64); ok && kind == 'c' && n >= 0 && n <= int64(backend.MaxToken) {
		r.time = time.UnixMicro(n)
		return nil
	}
	text, ok := v.(string)
	if kind == 's' && ok {
		r.text = text
		return nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n > uint64(backend.MaxToken) {
		return fmt.Errorf("%w: %T in place of a number up to 2^53", errReply, v)
	}
	switch kind {
	case 't':
		r.token = backend.Token(n)
	case 'f':
		r.first = backend.Token(n)
	case 'a':
		r.came = int64(n)
	default:
		r.time = time.UnixMicro(int64(n))
	}
	return nil
}
