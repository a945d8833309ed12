package fencing

import (
	"errors"
	"fmt"
	"sync"

	"github.com/distmutex/distmutex/backend"
)

// ErrStale says that a later holder has used the resource already.
var ErrStale = errors.New("stale token")

// StaleError reports which token was refused, and why. It matches ErrStale.
type StaleError struct {
	Token Token // the token that was refused
	Seen  Token // the largest token that the resource has seen
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("%v: %d came after %d", ErrStale, e.Token, e.Seen)
}

func (e *StaleError) Unwrap() error { return ErrStale }

// Gate refuses stale tokens on behalf of one resource. Tokens of different locks are not
// comparable, so a gate serves only one key.
//
// A Gate stores nothing durably, so it is for resources that end with the process. The zero Gate is
// ready to use, and its methods may be called concurrently. It must not be copied after first use.
type Gate struct {
	mu      sync.Mutex
	largest Token
}

// Admit records token. If a larger one was admitted before, it returns a *StaleError, which is
// ErrStale. It admits the same token any number of times. It refuses a token that is not positive
// with a *backend.InvalidError, since that holder is not fenced.
//
// A later holder can still overtake a write that is made after Admit returns. Call Admit while
// holding the resource's own mutex, or use [Gate.Do].
func (g *Gate) Admit(token Token) error { return g.Do(token, func() error { return nil }) }

// Do admits token and calls write before any other token can be admitted. If the token is refused,
// Do returns the error of Admit and does not call write. Otherwise it returns the error of write. A
// token stays admitted even if write fails. The function write must not use the gate.
func (g *Gate) Do(token Token, write func() error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if token <= 0 {
		return &backend.InvalidError{Field: "Token", Reason: fmt.Sprintf("is %d, which fences nothing", token)}
	}
	if token < g.largest {
		return &StaleError{Token: token, Seen: g.largest}
	}
	g.largest = token
	return write()
}
