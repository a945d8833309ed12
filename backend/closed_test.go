package backend_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/distmutex/distmutex/backend"
)

// If a Release fails with this error, a session that is closing does not retry it.
func ExampleClientClosed() {
	err := backend.WrapError(context.Background(), "release", "report", "", backend.ClientClosed(errors.New("the pool is closed")))
	fmt.Println(err)
	fmt.Println(errors.Is(err, backend.ErrClientClosed))
	// Output:
	// release "report": the pool is closed
	// true
}

func TestClientClosedKeepsTheErrorAndItsText(t *testing.T) {
	err := backend.WrapError(t.Context(), "release", "k", "", backend.ClientClosed(io.ErrClosedPipe))
	if !errors.Is(err, backend.ErrClientClosed) || !errors.Is(err, io.ErrClosedPipe) || backend.IsDefinite(err) {
		t.Errorf("got %v, want an unknown outcome with the mark and the cause", err)
	}
	if want := `release "k": ` + io.ErrClosedPipe.Error(); err.Error() != want {
		t.Errorf("got %q, want %q", err, want)
	}
	if err := backend.ClientClosed(nil); err != nil {
		t.Errorf("got %v for nil", err)
	}
}

func TestQuorumErrorMatchesErrClientClosedIfTooFewNodesAreOpen(t *testing.T) {
	closed, down := backend.ClientClosed(io.ErrClosedPipe), backend.Unavailable(io.EOF)
	for name, c := range map[string]struct {
		nodes []error
		want  bool
	}{
		"all":                  {nodes: []error{closed, closed, closed}, want: true},
		"a majority":           {nodes: []error{closed, nil, closed}, want: true},
		"half":                 {nodes: []error{closed, closed, down, down}, want: true},
		"one, beside outages":  {nodes: []error{closed, down, down}, want: false},
		"two, beside an error": {nodes: []error{closed, closed, io.EOF, nil, nil}, want: false},
	} {
		err := &backend.QuorumError{Op: "release", Key: "k", Need: len(c.nodes)/2 + 1, Nodes: c.nodes}
		if got := errors.Is(err, backend.ErrClientClosed); got != c.want {
			t.Errorf("%s: closed is %v, want %v", name, got, c.want)
		}
	}
}
