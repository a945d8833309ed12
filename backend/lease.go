package backend

import (
	"fmt"
	"strings"
	"time"
)

// The bounds of a valid lease.
const (
	MaxKey = 1024 // bytes in a key

	// MinTTL is the shortest term. Clock drift and network delay would use up a shorter term.
	MinTTL = 10 * time.Millisecond

	// MaxTTL is the longest term, and so limits how long an abandoned lease lasts. A backend may
	// allow less.
	MaxTTL = 24 * time.Hour

	// MaxToken is the largest token. A double represents every integer up to it exactly, so servers
	// and clients that count in doubles (Lua, JavaScript) never round a token.
	MaxToken Token = 1 << 53
)

// Drift returns the part of a term that a holder does not rely on, since clocks run at different
// rates and servers round: ttl/100 + 2 ms. Redlock makes the same allowance (Redis documentation,
// "Distributed locks with Redis").
func Drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// Until returns the end of the lease's validity: the holder may rely on the lease only before that
// time. It means nothing if Start is zero.
func (l Lease) Until() time.Time { return l.Start.Add(l.TTL - Drift(l.TTL)) }

// Started returns l with the current time as its Start, if that is zero. A backend or layer that
// needs Start calls it once, before its first request.
func (l Lease) Started() Lease {
	if l.Start.IsZero() {
		l.Start = time.Now()
	}
	return l
}

// Clone returns l with copies of its strings, which take one allocation together. It is for a
// backend or layer that uses a lease after its call has returned, when the caller may have
// overwritten the bytes of those strings.
func (l Lease) Clone() Lease {
	var text strings.Builder
	text.Grow(len(l.Key) + len(l.Owner) + len(l.Ticket))
	for _, field := range [...]*string{&l.Key, &l.Owner, &l.Ticket} {
		begin := text.Len()
		text.WriteString(*field)
		*field = text.String()[begin:]
	}
	return l
}

// Ended reports whether the whole term has passed at now. It returns false if Start is zero.
func (l Lease) Ended(now time.Time) bool {
	return !l.Start.IsZero() && !now.Before(l.Start.Add(l.TTL))
}

// Validate returns an *InvalidError for a lease that no backend accepts.
func (l Lease) Validate() error {
	if err := ValidateKey(l.Key); err != nil {
		return err
	}
	switch {
	case l.Owner == "":
		return &InvalidError{Field: "Owner", Reason: "is empty"}
	case l.Token < 0 || l.Token > MaxToken:
		return &InvalidError{Field: "Token", Reason: fmt.Sprintf("is %d, not in 0 to 2^53", l.Token)}
	}
	return ValidateTTL(l.TTL)
}

// ValidateKey returns an *InvalidError if key is empty, is longer than MaxKey, or has a NUL byte.
func ValidateKey(key string) error {
	switch {
	case key == "":
		return &InvalidError{Field: "Key", Reason: "is empty"}
	case len(key) > MaxKey:
		return &InvalidError{Field: "Key", Reason: fmt.Sprintf("has %d bytes, more than %d", len(key), MaxKey)}
	case strings.IndexByte(key, 0) >= 0:
		return &InvalidError{Field: "Key", Reason: "contains a NUL byte"}
	}
	return nil
}

// ValidateTTL returns an *InvalidError unless ttl is a whole number of milliseconds from MinTTL to
// MaxTTL.
func ValidateTTL(ttl time.Duration) error {
	switch {
	case ttl < MinTTL:
		return &InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, less than %v", ttl, MinTTL)}
	case ttl > MaxTTL:
		return &InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, more than %v", ttl, MaxTTL)}
	case ttl%time.Millisecond != 0:
		return &InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, not in whole milliseconds", ttl)}
	}
	return nil
}
