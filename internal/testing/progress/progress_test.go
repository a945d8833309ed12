package progress_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/progress"
)

// fault runs before each call of a process, and may fail it.
type fault func(context.Context, *progress.Process, backend.Call) error

func (f fault) open(store backend.Backend) progress.Open {
	return func(p *progress.Process) (backend.Backend, error) {
		return p.Remote(backend.Wrap(store, backend.NewLayer(backend.Hooks{
			Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
				if err := f(ctx, p, c); err != nil {
					return backend.Reply{}, err
				}
				return c.Next(ctx)
			},
		}))), nil
	}
}

func noFault(context.Context, *progress.Process, backend.Call) error { return nil }

func slowRelease(ctx context.Context, _ *progress.Process, c backend.Call) error {
	if c.Op == backend.OpRelease {
		sleep.For(ctx, 50*time.Millisecond)
	}
	return nil
}

func starveOneProcess(ctx context.Context, p *progress.Process, c backend.Call) error {
	if p.Index == 3 && c.Op == backend.OpAcquire {
		<-ctx.Done()
	}
	return nil
}

func waitFails(_ context.Context, _ *progress.Process, c backend.Call) error {
	if c.Wait {
		return backend.ErrUnavailable
	}
	return nil
}

func renewalFails(_ context.Context, p *progress.Process, c backend.Call) error {
	if p.Index == 0 && c.Op == backend.OpRenew {
		return backend.ErrLost
	}
	return nil
}

func TestEachMetricDetectsItsInjectedFault(t *testing.T) {
	const both = progress.Ordered | progress.Sharing
	for _, c := range []struct {
		name, load string
		fault      fault
		traits     progress.Traits
		want       progress.Figure // empty if all figures should meet their bounds
	}{
		{"no fault", "no deadlines", noFault, both, ""},
		{"slow hand-overs", "no deadlines", slowRelease, both, progress.Idle},
		{"a loop starves", "no deadlines", starveOneProcess, both, progress.Share},
		{"no order was promised", "no deadlines", starveOneProcess, progress.Sharing, ""},
		{"a stream starves", "readers alone", starveOneProcess, both, progress.Share},
		{"waiters poll", "standbys", waitFails, both, progress.Requests},
		{"a lock is lost", "standbys", renewalFails, both, progress.Lost},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				load := progress.Named(c.load)
				got, err := progress.Run(t.Context(), load, c.fault.open(memory.New(nil)))
				if err != nil {
					t.Fatal(err)
				}
				misses := load.Judge(got, c.traits)
				found := slices.ContainsFunc(misses, func(m progress.Miss) bool { return m.Figure == c.want })
				if c.want == "" && len(misses) > 0 || c.want != "" && !found {
					t.Errorf("%v: got the misses %v, want %q", got, misses, c.want)
				}
			})
		})
	}
}

func TestRunReportsErrorsAndOverlaps(t *testing.T) {
	errOpen := errors.New("no such store")
	errScript := errors.New("a script has failed")
	broken := fault(func(context.Context, *progress.Process, backend.Call) error { return errScript })
	for want, open := range map[error]progress.Open{
		errScript:           func(p *progress.Process) (backend.Backend, error) { return broken.open(memory.New(nil))(p) },
		errOpen:             func(*progress.Process) (backend.Backend, error) { return nil, errOpen },
		progress.ErrOverlap: func(*progress.Process) (backend.Backend, error) { return memory.New(nil), nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			if _, err := progress.Run(t.Context(), progress.Named("standbys"), open); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}
