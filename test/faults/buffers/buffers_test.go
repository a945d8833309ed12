// Package buffers checks that a caller may reuse the memory of its arguments once a call has
// returned. Each call gets strings that are views of buffers, like the strings of a request in
// Fiber and fasthttp. The test then overwrites those buffers, and asks the garbage collector
// whether anything still refers to them.
package buffers

import (
	"runtime"
	"slices"
	"testing"
	"unsafe"
	"weak"

	"github.com/distmutex/distmutex/backend"
)

// request owns the buffers behind the strings that a test passes as arguments. It imitates an HTTP
// request whose memory the server reuses.
type request struct {
	buffers [][]byte
	lists   [][]string
}

// lentBuffer tracks a buffer that was passed to a call. inUse reports whether anything still refers
// to the buffer.
type lentBuffer struct {
	text  string
	inUse func() bool
}

// lendString returns s as a view of a new buffer.
func (r *request) lendString(s string) string {
	if s == "" {
		return ""
	}
	// Allocate 64 bytes. The runtime may pack smaller objects into one block, where another object
	// could keep the buffer from being collected.
	buffer := append(make([]byte, 0, 64), s...)
	r.buffers = append(r.buffers, buffer)
	return unsafe.String(&buffer[0], len(buffer))
}

// lendStrings applies lendString to each argument, and returns the results in a new slice.
func (r *request) lendStrings(all ...string) []string {
	list := make([]string, len(all))
	for i, s := range all {
		list[i] = r.lendString(s)
	}
	r.lists = append(r.lists, list)
	return list
}

func (r *request) lendLease(l backend.Lease) backend.Lease {
	l.Key = r.lendString(l.Key)
	l.Owner = r.lendString(l.Owner)
	l.Ticket = r.lendString(l.Ticket)
	return l
}

func (r *request) lendHolder() backend.Holder {
	return backend.Holder{Host: r.lendString("host"), Process: r.lendString("program"), Label: r.lendString(label)}
}

// overwrite overwrites all buffers, as the next request would, and drops its references to them.
func (r *request) overwrite() (loans []lentBuffer) {
	for _, list := range r.lists {
		first := weak.Make(&list[0])
		loans = append(loans, lentBuffer{"a slice", func() bool { return first.Value() != nil }})
		clear(list)
	}
	for _, buffer := range r.buffers {
		first := weak.Make(&buffer[0])
		loans = append(loans, lentBuffer{string(buffer), func() bool { return first.Value() != nil }})
		for i := range buffer {
			buffer[i] = 'x'
		}
	}
	*r = request{}
	return loans
}

// wantBuffersUnreferenced overwrites the buffers, and fails the test if one is still in use.
func (r *request) wantBuffersUnreferenced(t *testing.T, after string) {
	t.Helper()
	loans := r.overwrite()
	if len(loans) == 0 {
		t.Fatalf("%s was lent nothing", after)
	}
	// Collect several times, since the values in a sync.Pool survive one garbage collection.
	for range 3 {
		runtime.GC()
		loans = slices.DeleteFunc(loans, func(l lentBuffer) bool { return !l.inUse() })
		if len(loans) == 0 {
			return
		}
	}
	for _, l := range loans {
		t.Errorf("after %s, the caller's buffer with %q is still in use", after, l.text)
	}
}

// The texts that the callers pass.
const (
	key   = "order-1"
	label = "checkout"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
