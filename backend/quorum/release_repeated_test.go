package quorum_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
)

// releaseErrorNode is a node that answers each Release with an error.
type releaseErrorNode struct {
	*remoteNode
	err error
}

func (l *releaseErrorNode) Release(context.Context, backend.Lease) error { return l.err }

func TestReleaseFlagsErrLostThatARetryMayHaveCaused(t *testing.T) {
	for want, second := range map[bool]error{true: backend.Repeated(backend.ErrLost), false: backend.ErrLost} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newRemoteNodes(3)
			q := quorumOf(t, &releaseErrorNode{nodes[0], backend.ErrLost}, &releaseErrorNode{nodes[1], second}, &releaseErrorNode{nodes[2], nil})
			err := q.Release(t.Context(), mustAcquireOnAllNodes(t, q, leaseFor("a")))
			if got := backend.SentAgain(err); !errors.Is(err, backend.ErrLost) || got != want {
				t.Errorf("got %v, repeated: %v; want ErrLost, %v", err, got, want)
			}
		})
	}
}
