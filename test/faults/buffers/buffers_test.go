// Package buffers checks that what a caller passes in is the caller's again when the call is over. Each call gets
// strings that are views of buffers, as the strings of a request in Fiber and fasthttp are. The test then overwrites
// those buffers, and asks the garbage collector whether anything still refers to them.
package buffers

import (
	"runtime"
	"slices"
	"testing"
	"unsafe"
	"weak"

	"github.com/distmutex/distmutex/backend"
)

// request has the buffers that a caller lends to its calls.
type request struct {
	buffers [][]byte
	lists   [][]string
}

// loan tells whether a buffer is still in use.
type loan struct {
	text string
	used func() bool
}

// text returns s as a view of a new buffer.
func (r *request) text(s string) string {
	if s == "" {
		return ""
	}
	buffer := append(make([]byte, 0, 64), s...) // smaller objects may share their memory, and so their lifetime
	r.buffers = append(r.buffers, buffer)
	return unsafe.String(&buffer[0], len(buffer))
}

// list returns a new slice with views of all.
func (r *request) list(all ...string) []string {
	list := make([]string, len(all))
	for i, s := range all {
		list[i] = r.text(s)
	}
	r.lists = append(r.lists, list)
	return list
}

func (r *request) lease(l backend.Lease) backend.Lease {
	l.Key = r.text(l.Key)
	l.Owner = r.text(l.Owner)
	l.Ticket = r.text(l.Ticket)
	return l
}

func (r *request) holder() backend.Holder {
	return backend.Holder{Host: r.text("host"), Process: r.text("program"), Label: r.text(label)}
}

// overwrite uses all buffers for another request, and gives them up.
func (r *request) overwrite() (loans []loan) {
	for _, list := range r.lists {
		first := weak.Make(&list[0])
		loans = append(loans, loan{"a slice", func() bool { return first.Value() != nil }})
		clear(list)
	}
	for _, buffer := range r.buffers {
		first := weak.Make(&buffer[0])
		loans = append(loans, loan{string(buffer), func() bool { return first.Value() != nil }})
		for i := range buffer {
			buffer[i] = 'x'
		}
	}
	*r = request{}
	return loans
}

// end overwrites the buffers, and fails the test if one is still in use.
func (r *request) end(t *testing.T, after string) {
	t.Helper()
	loans := r.overwrite()
	if len(loans) == 0 {
		t.Fatalf("%s was lent nothing", after)
	}
	for range 3 { // a sync.Pool keeps its values through one collection
		runtime.GC()
		loans = slices.DeleteFunc(loans, func(l loan) bool { return !l.used() })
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
