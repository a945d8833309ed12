package fencehttp_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/fencing/fencehttp"
)

// objectStore is an object store with one object. Anyone may read it; to write it, one
// needs a token.
type objectStore struct {
	gate fencing.Gate
	mu   sync.Mutex
	text []byte
}

func (s *objectStore) handler() http.Handler {
	gate := func(r *http.Request) *fencing.Gate {
		switch r.Method {
		case http.MethodGet, http.MethodHead, http.MethodOptions:
			return nil // these write nothing, so they need no token
		}
		return &s.gate
	}
	return fencehttp.Handler(gate, s, nil)
}

func (s *objectStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	text, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock() // reads bypass the gate, so the text needs its own mutex
	defer s.mu.Unlock()
	if r.Method == http.MethodPut {
		s.text = text
	}
	w.Write(s.text)
}

// A fenced write of an object behind HTTP.
func Example() {
	server := httptest.NewServer(new(objectStore).handler())
	defer server.Close()
	client := &http.Client{Transport: new(fencehttp.Transport)}

	put := func(ctx context.Context, text string) {
		r, err := http.NewRequestWithContext(ctx, http.MethodPut, server.URL, strings.NewReader(text))
		if err != nil {
			log.Fatal(err)
		}
		resp, err := client.Do(r)
		if err != nil {
			fmt.Println(err)
			return
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s: %s\n", resp.Status, strings.TrimSpace(string(body)))
		if err := fencehttp.Stale(resp); err != nil {
			fmt.Println("somebody else has the lock:", err)
		}
	}
	first := fencing.NewContext(context.Background(), 33) // Mutex.Do creates such contexts
	second := fencing.NewContext(context.Background(), 34)
	put(first, "draft")
	put(second, "report")
	put(first, "final draft") // the first holder wakes up too late
	put(context.Background(), "graffiti")
	// Output:
	// 200 OK: draft
	// 200 OK: report
	// 412 Precondition Failed: stale token: 33 came after 34
	// somebody else has the lock: stale token: 33 came after 34
	// 428 Precondition Required: a Fencing-Token is required
}

func ExampleParse() {
	fmt.Println(fencehttp.Parse(http.Header{"Fencing-Token": {"34"}}))
	fmt.Println(fencehttp.Parse(http.Header{"Fencing-Token": {"+34"}}))
	fmt.Println(fencehttp.Parse(http.Header{}))
	// Output:
	// 34 <nil>
	// 0 invalid Fencing-Token: it is "+34", not a positive decimal number
	// 0 <nil>
}
