package backend_test

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

func TestQuorumIsUnavailableWhileAMajorityMayComeBack(t *testing.T) {
	away := func(d time.Duration) error {
		return &backend.Error{Err: fmt.Errorf("%w: %w", backend.ErrUnavailable, io.EOF), For: d, Unsent: true}
	}
	broken := errors.New("wrong password")
	for name, tc := range map[string]struct {
		err            backend.QuorumError
		unavailable    bool
		unavailableFor time.Duration
		unsent         bool
	}{
		"two of three away": {
			err: backend.QuorumError{Need: 2, Nodes: []error{away(0), away(0), nil}}, unavailable: true,
			unavailableFor: 0, unsent: false,
		},
		"all away, for a time": {
			err: backend.QuorumError{Need: 2, Nodes: []error{away(3), away(1), away(2)}}, unavailable: true,
			unavailableFor: 2, unsent: true,
		},
		"one broken": {
			err: backend.QuorumError{Need: 2, Nodes: []error{away(3), away(1), broken}}, unavailable: true,
			unavailableFor: 3, unsent: false,
		},
		"two broken": {
			err: backend.QuorumError{Need: 2, Nodes: []error{away(0), broken, broken}}, unavailable: false,
			unavailableFor: 0, unsent: false,
		},
		"one refuses, others are away": {
			err: backend.QuorumError{Need: 2, Nodes: []error{backend.ErrHeld, away(5), away(7)}}, unavailable: true,
			unavailableFor: 5, unsent: true,
		},
		"refused by a majority": {
			err:         backend.QuorumError{Need: 2, Verdict: backend.ErrHeld, Nodes: []error{backend.ErrHeld, backend.ErrHeld, away(0)}},
			unavailable: false, unavailableFor: 0, unsent: true,
		},
	} {
		err := error(&tc.err)
		if got := errors.Is(err, backend.ErrUnavailable); got != tc.unavailable {
			t.Errorf("%s: unavailable is %v, want %v", name, got, tc.unavailable)
		}
		if got := backend.UnavailableFor(err); tc.unavailable && got != tc.unavailableFor {
			t.Errorf("%s: for %v, want %v", name, got, tc.unavailableFor)
		}
		if got := backend.Unsent(err); got != tc.unsent {
			t.Errorf("%s: unsent is %v, want %v", name, got, tc.unsent)
		}
	}
}

// A server that restarts refuses a connection: the call was never sent, and may succeed soon.
func ExampleUnsent() {
	refused := errors.New("connection refused")
	err := error(&backend.Error{
		Op: "acquire", Key: "report", Node: "r1:6379", Err: fmt.Errorf("%w: %w", backend.ErrUnavailable, refused),
		Unsent: true,
	})
	fmt.Println(err)
	fmt.Println(errors.Is(err, backend.ErrUnavailable), backend.Unsent(err))
	// Output:
	// acquire "report" on r1:6379: unavailable: connection refused
	// true true
}

// A release was sent twice. The second copy finds the key gone, perhaps because the first has freed
// it.
func ExampleRepeated() {
	lost := &backend.Error{Op: "release", Key: "report", Err: backend.ErrLost}
	err := backend.Repeated(lost)
	fmt.Println(err)
	fmt.Println(errors.Is(err, backend.ErrLost), backend.SentAgain(err), backend.SentAgain(lost))
	// Output:
	// release "report": lease lost
	// true true false
}

// A node that may have forgotten locks is unavailable until those locks have expired.
func ExampleUnavailableFor() {
	err := &backend.Error{Op: "acquire", Key: "report", Err: backend.ErrUnavailable, For: 32 * time.Second}
	fmt.Println(backend.UnavailableFor(err))
	// Output: 32s
}
