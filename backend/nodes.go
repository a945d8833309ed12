package backend

import (
	"errors"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/internal/errmask"
)

// Namer is an optional interface of a Backend that talks to one server. A quorum names its
// nodes by it, or else by their index, and package telemetry measures each named node.
type Namer interface {
	// Name returns the server's address or another name for errors and metrics. It contains no
	// secret, and does not change.
	Name() string
}

// NodeState tells an observer of a change in how a quorum uses one of its nodes.
type NodeState struct {
	Name  string // from the node's Namer, or else "node" and its index
	Aside bool   // the node is set aside (not asked) or quarantined (its answers do not count)
	Err   error  // the reason; nil if the node is in use, or only silent
}

// QuorumError reports that a verb did not succeed on enough nodes, and what each node answered.
//
// It is ErrHeld or ErrLost only if enough nodes answered to make that definite. One node's refusal
// is not enough while the others are silent.
type QuorumError struct {
	Op      string
	Key     string
	Need    int     // how many nodes had to agree
	Verdict error   // ErrHeld, ErrSplit, ErrLost, or nil if too few nodes answered
	Nodes   []error // one for each node, in order; nil if it agreed or was not waited for
}

func (e *QuorumError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %q: ", e.Op, e.Key)
	if e.Verdict != nil {
		fmt.Fprintf(&b, "%v: ", e.Verdict)
	}
	fmt.Fprintf(&b, "fewer than %d of %d nodes agreed", e.Need, len(e.Nodes))
	sep := ": "
	for i, err := range e.Nodes {
		if err != nil {
			fmt.Fprintf(&b, "%s%s", sep, nodeText(i, err))
			sep = "; "
		}
	}
	return b.String()
}

// Unwrap returns the verdict, and the errors of the nodes that gave no answer. It leaves out a
// node's ErrHeld and ErrLost, and an *InvalidError unless every node returned one, since those
// would make the whole error look definite.
func (e *QuorumError) Unwrap() []error {
	var all, refused []error
	if e.Verdict != nil {
		all = append(all, e.Verdict)
	}
	for _, err := range e.Nodes {
		switch _, invalid := errors.AsType[*InvalidError](err); {
		case err == nil, errors.Is(err, ErrHeld), errors.Is(err, ErrLost):
		case invalid:
			refused = append(refused, err)
		default:
			all = append(all, errmask.Errors(err, ErrUnavailable, ErrClientClosed)) // the quorum decides those itself
		}
	}
	if len(refused) == len(e.Nodes) {
		return refused
	}
	return all
}

// ErrorType implements [TypedError]. It returns held, lost or unreachable.
func (e *QuorumError) ErrorType() string {
	switch {
	case errors.Is(e.Verdict, ErrHeld):
		return "held"
	case errors.Is(e.Verdict, ErrLost):
		return "lost"
	}
	return "unreachable"
}

// nodeText returns a node's error without the verb and the key, which the quorum's error names.
func nodeText(i int, err error) string {
	var e *Error
	switch {
	case !errors.As(err, &e):
		return fmt.Sprintf("node %d: %v", i, err)
	case e.Node == "":
		return fmt.Sprintf("node %d: %v", i, e.Err)
	}
	return fmt.Sprintf("%s: %v", e.Node, e.Err)
}
