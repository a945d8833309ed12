package fencehttp_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/fencing/fencehttp"
)

// fencedObject is a handler that stores the body of a PUT. It has a gate for writes.
type fencedObject struct {
	gate  fencing.Gate
	text  string
	token fencing.Token // the token in the context of the last write
	puts  int
}

func (o *fencedObject) gateFor(r *http.Request) *fencing.Gate {
	if r.Method == http.MethodGet {
		return nil
	}
	return &o.gate
}

func (o *fencedObject) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		io.WriteString(w, o.text)
		return
	}
	text, err := io.ReadAll(r.Body)
	if err != nil || r.ContentLength >= 0 && int64(len(text)) != r.ContentLength {
		http.Error(w, "the body was cut", http.StatusInternalServerError)
		return
	}
	o.text, o.puts = string(text), o.puts+1
	o.token, _ = fencing.FromContext(r.Context())
}

func serveRequest(h http.Handler, method string, body io.Reader, tokens ...string) *http.Response {
	r := httptest.NewRequest(method, "/object", body)
	for _, token := range tokens {
		r.Header.Add(fencehttp.Header, token)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result()
}

func TestHandlerStatusDependsOnTheToken(t *testing.T) {
	o := new(fencedObject)
	h := fencehttp.Handler(o.gateFor, o, nil)
	for _, c := range []struct {
		name         string
		method, text string
		tokens       []string
		status       int
		seen, stored string
	}{
		{name: "no token", method: "PUT", text: "a", tokens: nil, status: 428, seen: "", stored: ""},
		{name: "a malformed token", method: "PUT", text: "b", tokens: []string{"+33"}, status: 400, seen: "", stored: ""},
		{name: "two tokens", method: "PUT", text: "c", tokens: []string{"33", "34"}, status: 400, seen: "", stored: ""},
		{name: "an empty token", method: "PUT", text: "c", tokens: []string{""}, status: 400, seen: "", stored: ""},
		{name: "the first", method: "PUT", text: "d", tokens: []string{"33"}, status: 200, seen: "", stored: "d"},
		{name: "the same", method: "PUT", text: "e", tokens: []string{"33"}, status: 200, seen: "", stored: "e"},
		{name: "a later", method: "PUT", text: "f", tokens: []string{"35"}, status: 200, seen: "", stored: "f"},
		{name: "a stale", method: "PUT", text: "g", tokens: []string{"34"}, status: 412, seen: "35", stored: "f"},
		{name: "no token again", method: "PUT", text: "h", tokens: nil, status: 428, seen: "", stored: "f"},
		{name: "a read", method: "GET", text: "", tokens: nil, status: 200, seen: "", stored: "f"},
		{name: "a stale read", method: "GET", text: "", tokens: []string{"1"}, status: 200, seen: "", stored: "f"},
	} {
		resp := serveRequest(h, c.method, strings.NewReader(c.text), c.tokens...)
		if resp.StatusCode != c.status || resp.Header.Get(fencehttp.Header) != c.seen || o.text != c.stored {
			t.Errorf("%s: status %d, seen %q, stored %q; want %d, %q, %q",
				c.name, resp.StatusCode, resp.Header.Get(fencehttp.Header), o.text, c.status, c.seen, c.stored)
		}
		if text, _ := io.ReadAll(resp.Body); c.status == 412 && !(strings.Contains(string(text), "34") && strings.Contains(string(text), "35")) {
			t.Errorf("%s: the body is %q, want both tokens in it", c.name, text)
		}
	}
	if o.token != 35 || o.puts != 3 {
		t.Errorf("next was called %d times, last with token %d; want 3 and 35", o.puts, o.token)
	}
}

func TestHandlerBoundsBodies(t *testing.T) {
	big := strings.Repeat("x", 1<<20)
	for _, c := range []struct {
		name    string
		options *fencehttp.Options
		body    string
		status  int
	}{
		{name: "the default", options: nil, body: big, status: 200},
		{name: "over the default", options: nil, body: big + "x", status: 413},
		{name: "a bound", options: &fencehttp.Options{MaxBody: 3}, body: "abc", status: 200},
		{name: "over a bound", options: &fencehttp.Options{MaxBody: 3}, body: "abcd", status: 413},
		{name: "no bound", options: &fencehttp.Options{MaxBody: -1}, body: big + "x", status: 200},
	} {
		o := new(fencedObject)
		resp := serveRequest(fencehttp.Handler(o.gateFor, o, c.options), "PUT", strings.NewReader(c.body), "1")
		if stored := o.text == c.body; resp.StatusCode != c.status || stored != (c.status == 200) {
			t.Errorf("%s: status %d, stored: %v; want %d", c.name, resp.StatusCode, stored, c.status)
		}
	}
}

// A holder stalls while it sends its body, and wakes up after a later holder has written. It must
// not block the later holder, and its own write must be refused.
func TestStalledBodyDoesNotBlockOtherRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := new(fencedObject)
		h := fencehttp.Handler(o.gateFor, o, nil)
		slow, send := io.Pipe()
		stalled := make(chan *http.Response)
		go func() { stalled <- serveRequest(h, "PUT", slow, "33") }()
		io.WriteString(send, "late")
		synctest.Wait()
		if resp := serveRequest(h, "PUT", strings.NewReader("in time"), "34"); resp.StatusCode != 200 {
			t.Errorf("the later holder: status %d, want 200", resp.StatusCode)
		}
		send.Close()
		if resp := <-stalled; resp.StatusCode != 412 || o.text != "in time" {
			t.Errorf("the stalled one: status %d and %q is stored; want 412 and the later one's text", resp.StatusCode, o.text)
		}
	})
}

func TestHandlerRefusesATruncatedBody(t *testing.T) {
	o := new(fencedObject)
	cut := io.MultiReader(strings.NewReader("half of"), truncatedReader{})
	if resp := serveRequest(fencehttp.Handler(o.gateFor, o, nil), "PUT", cut, "1"); resp.StatusCode != 400 || o.puts != 0 {
		t.Errorf("status %d, %d puts; want 400 and none", resp.StatusCode, o.puts)
	}
}

type truncatedReader struct{}

func (truncatedReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// From the check of a token until next returns, no other request for the same resource runs.
// Requests for other resources do run.
func TestRequestsForOneResourceRunOneAtATime(t *testing.T) {
	gates := map[string]*fencing.Gate{"A": new(fencing.Gate), "B": new(fencing.Gate)}
	var inside atomic.Int32
	entered, leave := make(chan bool, 10), make(chan bool)
	h := fencehttp.Handler(func(r *http.Request) *fencing.Gate { return gates[r.Method] }, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == "B" {
			return
		}
		if inside.Add(1) > 1 {
			t.Error("two requests for one resource at once")
		}
		entered <- true
		<-leave
		inside.Add(-1)
	}), nil)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() { serveRequest(h, "A", nil, "7") })
	}
	for range 4 {
		<-entered
		if resp := serveRequest(h, "B", nil, "7"); resp.StatusCode != 200 {
			t.Errorf("a request for another resource: status %d, want 200", resp.StatusCode)
		}
		time.Sleep(time.Millisecond) // give another request time to enter, if it can
		leave <- true
	}
	wg.Wait()
}

func TestGateStaysUsableAfterTheWrappedHandlerPanics(t *testing.T) {
	o := new(fencedObject)
	h := fencehttp.Handler(o.gateFor, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }), nil)
	func() {
		defer func() { recover() }()
		serveRequest(h, "PUT", nil, "1")
	}()
	if err := o.gate.Admit(2); err != nil {
		t.Errorf("Admit: %v", err)
	}
}

func TestHandlerPanicsOnANilArgument(t *testing.T) {
	o := new(fencedObject)
	for name, make := range map[string]func(){
		"gate": func() { fencehttp.Handler(nil, o, nil) },
		"next": func() { fencehttp.Handler(o.gateFor, nil, nil) },
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("without a %s: no panic", name)
				}
			}()
			make()
		}()
	}
}
