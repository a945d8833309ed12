package fencehttp

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strconv"

	"github.com/distmutex/distmutex/fencing"
)

// Options tune a Handler. Nil and the zero value are good defaults.
type Options struct {
	// MaxBody limits the size of a fenced request's body, in bytes. A larger body is refused with
	// 413. Zero means 1 MiB. The handler reads the whole body before it enters the gate, so that a
	// stalled client does not block other requests.
	//
	// If MaxBody is negative, there is no limit, and the next handler reads the body inside the
	// gate. The server then needs a ReadTimeout.
	MaxBody int64
}

const defaultMaxBody = 1 << 20

// Handler returns a handler that checks a request's token before it calls next.
// The function gate returns the gate of the request's resource, or nil if the
// request needs no token, as GET, HEAD and OPTIONS usually don't. Handler panics
// if gate or next is nil. It refuses requests with these statuses:
//
//	428 Precondition Required  the request has no token
//	400 Bad Request            the token is malformed, or there are several
//	412 Precondition Failed    the token is stale: the header Fencing-Token has
//	                           the largest one seen, and the body has both
//
// Next runs inside the gate, so no later holder can get between the check and the
// write. The requests for one resource therefore run one at a time, and next must
// not wait for another of them. It finds the token in its context
// (fencing.FromContext), and should store the token with what it writes.
//
// A gate forgets its token when the process ends. If the resource outlives the
// process, pass its stored token through the gate before the first request. Keep
// a gate for as long as its resource exists, not in a cache, and don't create
// gates for resources that don't exist.
func Handler(gate func(*http.Request) *fencing.Gate, next http.Handler, o *Options) http.Handler {
	if gate == nil || next == nil {
		panic("fencehttp: Handler without a gate or a next handler")
	}
	h := &handler{gate, next, defaultMaxBody}
	if o != nil && o.MaxBody != 0 {
		h.maxBody = o.MaxBody
	}
	return h
}

type handler struct {
	gate    func(*http.Request) *fencing.Gate
	next    http.Handler
	maxBody int64
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	gate := h.gate(r)
	if gate == nil {
		h.next.ServeHTTP(w, r)
		return
	}
	token, err := Parse(r.Header)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	case token == 0:
		http.Error(w, "a "+Header+" is required", http.StatusPreconditionRequired)
		return
	}
	r = r.WithContext(fencing.NewContext(r.Context(), token))
	if status := h.bufferBody(w, r); status != http.StatusOK {
		http.Error(w, http.StatusText(status), status)
		return
	}
	err = gate.Do(token, func() error {
		h.next.ServeHTTP(w, r)
		return nil
	})
	if stale, ok := errors.AsType[*fencing.StaleError](err); ok {
		w.Header().Set(Header, strconv.FormatInt(int64(stale.Seen), 10))
		http.Error(w, err.Error(), http.StatusPreconditionFailed)
	}
}

// bufferBody reads the body of r into memory. It returns 200, or the HTTP status for the failure.
func (h *handler) bufferBody(w http.ResponseWriter, r *http.Request) int {
	if h.maxBody < 0 || r.Body == nil || r.Body == http.NoBody {
		return http.StatusOK
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, h.maxBody))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return http.StatusRequestEntityTooLarge
	}
	if err != nil {
		return http.StatusBadRequest
	}
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return http.StatusOK
}
