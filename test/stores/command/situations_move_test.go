//go:build unix

package command

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

// testMove migrates a fleet's locks from a Redis quorum to the store under test, and back.
func testMove(t *testing.T, s *deployment) {
	quorum := deployRedis(t, 3)
	alone := func(s *deployment) backend.Backend { return s.connect(t, clientConfig{}) }
	both := func(from, to *deployment) backend.Backend {
		b, err := move.New(alone(from), alone(to))
		must(t, err)
		return b
	}
	var last *moveStep
	for i, b := range []backend.Backend{alone(quorum), both(quorum, s), alone(s), both(s, quorum), alone(quorum)} {
		r := &moveStep{t: t, name: string(rune('a' + i)), locks: openSession(t, b, mutex.Options{RenewEvery: time.Second})}
		r.takeOverFrom(last)
		last = r
	}
	last.stepDown()
}

// moveStep is the process that runs during one step of a move between stores. It becomes the
// leader, and has a cron job of its own.
type moveStep struct {
	t     *testing.T
	name  string
	locks *mutex.Session

	token    backend.Token
	stepDown func()
}

func (r *moveStep) runJobOf(other *moveStep) error {
	job := r.locks.Mutex("move-cron-" + other.name).With(mutex.LockOptions{MinHold: time.Hour})
	return job.TryDo(r.t.Context(), func(context.Context) error { return nil })
}

// takeOverFrom makes r the leader in place of the previous step's process. In the first step,
// before is nil.
func (r *moveStep) takeOverFrom(before *moveStep) {
	t, election := r.t, r.locks.Mutex("move-leader").With(mutex.LockOptions{Label: r.name})
	elected, stop, ended := make(chan backend.Token, 1), make(chan struct{}), make(chan error, 1)
	go func() {
		ended <- election.Lead(t.Context(), func(ctx context.Context) error {
			token, _ := fencing.FromContext(ctx)
			elected <- token
			select {
			case <-stop:
			case <-ctx.Done():
				t.Errorf("the leader %s has lost its lock: %v", r.name, context.Cause(ctx))
			}
			return nil
		})
	}()
	r.stepDown = func() {
		close(stop)
		must(t, <-ended)
	}
	if before != nil {
		if err := r.runJobOf(before); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("%s tried the job that %s has parked: got %v, want ErrHeld", r.name, before.name, err)
		}
		waitFor(t, "leader with a standby", func() bool {
			leader, _ := election.Leader(t.Context())
			state, _ := r.locks.Inspect(t.Context(), "move-leader")
			return leader.Label == before.name && leader.Token == before.token && state.Waiting > 0 || len(elected) > 0
		})
		if len(elected) > 0 {
			t.Errorf("%s leads beside %s", r.name, before.name)
		}
		before.stepDown()
	}
	select {
	case r.token = <-elected:
	case err := <-ended:
		t.Fatalf("Lead of %s returned %v", r.name, err)
	}
	if before != nil && r.token <= before.token {
		t.Errorf("%s has the token %d after %d", r.name, r.token, before.token)
	}
	must(t, r.runJobOf(r))
}
