//go:build !unix

package contest

import (
	"errors"
	"time"
)

type sharedKeyState struct{ inside, token, holder, released, cycles int64 }

type sharedState struct{}

func openSharedState(string) (*sharedState, error) {
	return nil, errors.New("bench takes a Unix: its processes check each other in shared memory")
}

func (*sharedState) cycles() int64 { return 0 }

func (*sharedState) of(int) *sharedKeyState { return nil }

func cpuTime() time.Duration { return 0 }
