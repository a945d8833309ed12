// Package fencehttp fences resources behind HTTP: [Transport] sends the token of
// a request's context, and [Handler] refuses a request whose token is smaller
// than one it has seen.
//
// The token travels in the header Fencing-Token, in decimal. It is not an Integer
// of RFC 9651, which has at most 15 digits: tokens from Redis have 16.
package fencehttp

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/fencing"
)

// Header is the name of the header that carries the token of a request. In a 412
// response it carries the largest token that the resource has seen.
const Header = "Fencing-Token"

// Parse returns the token in h, or 0 if there is none. It accepts one positive
// decimal number up to backend.MaxToken, without a sign, spaces or leading zeros.
// For anything else it returns a *backend.InvalidError.
func Parse(h http.Header) (fencing.Token, error) {
	values := h.Values(Header)
	switch len(values) {
	case 0:
		return 0, nil
	case 1:
		return parseToken(values[0])
	}
	return 0, invalidHeaderError("was sent %d times", len(values))
}

func parseToken(s string) (fencing.Token, error) {
	// Check the first digit here, since ParseInt would accept a sign or leading zeros.
	if s == "" || s[0] < '1' || s[0] > '9' {
		return 0, invalidHeaderError("is %.20q, not a positive decimal number", s)
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || fencing.Token(n) > backend.MaxToken {
		return 0, invalidHeaderError("is %.20q, not a decimal number up to 2^53", s)
	}
	return fencing.Token(n), nil
}

func invalidHeaderError(format string, args ...any) error {
	return &backend.InvalidError{Field: Header, Reason: fmt.Sprintf(format, args...)}
}

// Transport is an http.RoundTripper that sends the token of a request's context
// (fencing.NewContext) in its header, replacing any token there. A request whose
// context has no token is sent unchanged. The zero Transport is ready to use.
type Transport struct {
	// Base sends the requests. Nil means http.DefaultTransport.
	Base http.RoundTripper
}

// RoundTrip sends a copy of r with the token. If the token is out of range, it
// returns a *backend.InvalidError and sends nothing.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	base := t.base()
	token, ok := fencing.FromContext(r.Context())
	if !ok {
		return base.RoundTrip(r)
	}
	if token < 0 || token > backend.MaxToken {
		if r.Body != nil {
			r.Body.Close() // a RoundTripper must always close the body
		}
		return nil, invalidHeaderError("is %d, not in 1 to 2^53", token)
	}
	r = r.Clone(r.Context()) // a RoundTripper must leave its caller's request alone
	maps.DeleteFunc(r.Header, func(name string, _ []string) bool { return strings.EqualFold(name, Header) })
	r.Header.Set(Header, strconv.FormatInt(int64(token), 10))
	return base.RoundTrip(r)
}

// CloseIdleConnections closes the idle connections of Base. It is called by
// http.Client.CloseIdleConnections.
func (t *Transport) CloseIdleConnections() {
	if c, ok := t.base().(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

func (t *Transport) base() http.RoundTripper { return cmp.Or(t.Base, http.DefaultTransport) }

// Stale returns a *fencing.StaleError if resp refuses a stale token, and nil
// otherwise. A 412 without the Fencing-Token header is not such a refusal: it may
// come from another condition, such as If-Match.
func Stale(resp *http.Response) error {
	if resp.StatusCode != http.StatusPreconditionFailed {
		return nil
	}
	seen, err := Parse(resp.Header)
	if err != nil || seen == 0 {
		return nil
	}
	e := &fencing.StaleError{Seen: seen}
	if resp.Request != nil {
		e.Token, _ = Parse(resp.Request.Header)
	}
	return e
}
