package manual_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/fencing/fencehttp"
)

// A write needs the newest token, and a read needs none.
func TestHTTPFenceChecksWritesButNotReads(t *testing.T) {
	var gate fencing.Gate
	next := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})

	protected := fencehttp.Handler(func(r *http.Request) *fencing.Gate {
		switch r.Method {
		case http.MethodGet, http.MethodHead, http.MethodOptions:
			return nil // these write nothing, so they need no token
		}
		return &gate
	}, next, nil)

	server := httptest.NewServer(protected)
	defer server.Close()

	client := &http.Client{Transport: new(fencehttp.Transport)}

	for _, c := range []struct {
		method string
		token  fencing.Token
		status int
	}{
		{method: http.MethodPut, token: 34, status: http.StatusOK},
		{method: http.MethodPut, token: 33, status: http.StatusPreconditionFailed},
		{method: http.MethodPut, token: 0, status: http.StatusPreconditionRequired},
		{method: http.MethodPost, token: 0, status: http.StatusPreconditionRequired},
		{method: http.MethodDelete, token: 33, status: http.StatusPreconditionFailed},
		{method: http.MethodGet, token: 0, status: http.StatusOK},
		{method: http.MethodHead, token: 0, status: http.StatusOK},
		{method: http.MethodOptions, token: 0, status: http.StatusOK},
	} {
		ctx := context.Background()
		if c.token > 0 {
			ctx = fencing.NewContext(ctx, c.token)
		}
		r, err := http.NewRequestWithContext(ctx, c.method, server.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.status {
			t.Errorf("%s with token %d: %s, want %d", c.method, c.token, resp.Status, c.status)
		}
	}
}
