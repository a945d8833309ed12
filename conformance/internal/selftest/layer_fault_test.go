package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/retry"
)

// layerMistakes are layers with common bugs, each with text expected in CheckLayer's first fault.
var layerMistakes = []struct {
	says  string
	layer backend.Middleware
}{
	{"Acquire is wrong: during an outage it turns", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		if errors.Is(err, backend.ErrUnavailable) {
			err = backend.ErrHeld
		}
		return got, err
	}, backendtest.Acquire)},
	{"Acquire is wrong: during an outage it turns", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		if errors.Is(err, backend.ErrUnavailable) {
			err = errors.New(err.Error())
		}
		return got, err
	}, backendtest.Acquire)},
	{"Acquire is wrong: after a lost reply it turns", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		if errors.Is(err, backend.ErrUnavailable) {
			l.Owner += "-2"
			return next(ctx, l)
		}
		return got, err
	}, backendtest.Acquire)},
	{"Release is wrong: during an outage it returns nil", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		if errors.Is(err, backend.ErrUnavailable) {
			err = nil
		}
		return got, err
	}, backendtest.Release)},
	{"Renew is wrong: during an outage its error shows the owner", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		if errors.Is(err, backend.ErrUnavailable) {
			err = fmt.Errorf("%s: %w", l.Owner, err)
		}
		return got, err
	}, backendtest.Renew)},
	{"Acquire is wrong: after a lost reply its error says that nothing was sent", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		if errors.Is(err, backend.ErrUnavailable) {
			err = &backend.Error{Err: err, Unsent: true}
		}
		return got, err
	}, backendtest.Acquire)},
	{"Acquire is wrong: during an outage it returns nil", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		for range 3 {
			if got, err := next(ctx, l); !errors.Is(err, backend.ErrUnavailable) {
				return got, err
			}
		}
		return l, nil
	}, backendtest.Acquire)},
	{"Acquire is wrong: its grant has lost the store's token", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		_, err := next(ctx, l)
		return l, err
	}, backendtest.Acquire)},
	{"Acquire is wrong: it grants token", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		l.Token = 0
		return next(ctx, l)
	}, backendtest.Acquire)},
	{"Release does not undo it", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		if l.Token == 0 {
			return l, nil
		}
		return next(ctx, l)
	}, backendtest.Release)},
	{"Renew is wrong: it does not return when its context ends", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		return next(context.WithoutCancel(ctx), l)
	}, backendtest.Renew)},
	{"Renew is wrong: call 2 returns nil", func(b backend.Backend) backend.Backend {
		calls := make(map[string]int)
		return faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
			calls[l.Owner]++
			if calls[l.Owner]%2 == 0 {
				return l, nil
			}
			return next(ctx, l)
		}, backendtest.Renew)(b)
	}},
	{"Acquire is wrong: another owner gets the error <nil>", func(b backend.Backend) backend.Backend {
		grants := make(map[string]backend.Lease)
		return faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
			got, err := next(ctx, l)
			if own, ok := grants[l.Key]; ok && errors.Is(err, backend.ErrHeld) {
				return own, nil
			}
			if err == nil {
				grants[l.Key] = got
			}
			return got, err
		}, backendtest.Acquire)(b)
	}},
	{"Renew is wrong: a lease that the store does not have", func(b backend.Backend) backend.Backend {
		return faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
			_, _ = b.Acquire(ctx, l)
			return next(ctx, l)
		}, backendtest.Renew)(b)
	}},
	{"Wait is wrong: it does not return when its context ends", func(b backend.Backend) backend.Backend {
		return withAroundHook(b, func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if c.Wait {
				ctx = context.WithoutCancel(ctx)
			}
			return c.Next(ctx)
		})
	}},
	{"Wait is wrong: a Renew can't pass", concurrencyLimit(1, func(backend.Call) string { return "" })},
	{"Renew is wrong: it does not return when its context ends while another", func(b backend.Backend) backend.Backend {
		turn := make(chan struct{}, 1)
		return withAroundHook(b, func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			turn <- struct{}{}
			defer func() { <-turn }()
			return c.Next(ctx)
		})
	}},
	{"Wait is wrong: a Renew can't pass while 33 calls wait", concurrencyLimit(32, func(backend.Call) string { return "" })},
	{"Wait is wrong: a Renew can't pass", concurrencyLimit(1, func(c backend.Call) string { return c.Keys()[0] })},
	{"Acquire is wrong: it asks again after ErrHeld", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		if got, err := next(ctx, l); !errors.Is(err, backend.ErrHeld) {
			return got, err
		}
		return next(ctx, l)
	}, backendtest.Acquire)},
	{"Acquire is wrong: a reader gets a key that a writer holds", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		if l.Reader {
			l.Key += ":read"
		}
		return next(ctx, l)
	}, backendtest.Acquire)},
	{`Acquire is wrong: it turns "wrong password" into ErrUnavailable`, marksAllFailuresUnavailable},
	{"Receipt is missing", dropsContextValues},
	{"List is wrong: it shows another application's lock", backend.NewLayer(backend.Hooks{
		Key:   func(key string) string { return "acme/" + key },
		Unkey: func(stored string) (string, bool) { return strings.TrimPrefix(stored, "acme/"), true },
	})},
	{"their grants have lost Shared", faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
		got, err := next(ctx, l)
		got.Shared = false
		return got, err
	}, backendtest.Acquire)},
}

// concurrencyLimit returns a layer that allows at most n concurrent calls in each group.
func concurrencyLimit(n int, group func(backend.Call) string) backend.Middleware {
	return func(b backend.Backend) backend.Backend {
		var groups sync.Map
		return withAroundHook(b, func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			stored, _ := groups.LoadOrStore(group(c), make(chan struct{}, n))
			slots := stored.(chan struct{})
			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
				return c.Next(ctx)
			case <-ctx.Done():
				return backend.Reply{}, ctx.Err()
			}
		})
	}
}

func TestCheckLayerAcceptsSoundLimits(t *testing.T) {
	for name, layer := range map[string]backend.Middleware{
		"waits have slots of their own": concurrencyLimit(4, func(c backend.Call) string { return fmt.Sprint(c.Wait) }),
		"slow calls": backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			time.Sleep(300 * time.Millisecond)
			return c.Next(ctx)
		}}),
	} {
		synctest.Test(t, func(t *testing.T) {
			if faults := conformance.CheckLayer(layer); len(faults) > 0 {
				t.Errorf("%s: got %q, want no fault", name, faults)
			}
		})
	}
}

func TestCheckLayerNamesADeadlock(t *testing.T) {
	for _, size := range []int{1, 100} {
		synctest.Test(t, func(t *testing.T) {
			faults := conformance.CheckLayer(func(b backend.Backend) backend.Backend {
				slots := make(chan struct{}, size)
				return withAroundHook(b, func(ctx context.Context, c backend.Call) (backend.Reply, error) {
					select {
					case slots <- struct{}{}:
					case <-t.Context().Done():
						return backend.Reply{}, t.Context().Err()
					}
					reply, err := c.Next(ctx)
					if err == nil { // the planted bug: a failed call never frees its slot
						<-slots
					}
					return reply, err
				})
			})
			if len(faults) != 1 || !strings.Contains(faults[0].Detail, "a call blocks in the layer") {
				t.Errorf("%d slots: got %q, want a call that blocks", size, faults)
			}
		})
	}
}

func TestCheckLayerAbandonsEndlessRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		running, stop := context.WithCancel(t.Context())
		faults := conformance.CheckLayer(hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			reply, err := c.Next(ctx)
			for err != nil && running.Err() == nil {
				time.Sleep(time.Second)
				reply, err = c.Next(ctx)
			}
			return reply, err
		}))
		stop()
		time.Sleep(time.Minute)
		if len(faults) != 1 || !strings.Contains(faults[0].Detail, "repeats no call") {
			t.Errorf("got %q, want a call that is repeated for ever", faults)
		}
	})
}

func TestCheckLayerFindsOrdinaryMistakes(t *testing.T) {
	for _, m := range layerMistakes {
		var faults []conformance.LayerFault
		synctest.Test(t, func(*testing.T) { faults = conformance.CheckLayer(m.layer) })
		if len(faults) == 0 || !strings.Contains(faults[0].String(), m.says) {
			t.Errorf("got %q, want %q first", faults, m.says)
		}
	}
}

// roundsTermsDown is a buggy layer that rounds the TTL of each Renew down to whole minutes.
var roundsTermsDown = faultyLayer(func(ctx context.Context, l backend.Lease, next backendtest.Grant) (backend.Lease, error) {
	if l.Validate() == nil {
		l.TTL = max(l.TTL.Truncate(time.Minute), backend.MinTTL)
	}
	return next(ctx, l)
}, backendtest.Renew)

// delaysReplies is a correct layer whose hand-overs are so slow that polling could explain them.
var delaysReplies = backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
	reply, err := c.Next(ctx)
	if c.Wait {
		time.Sleep(2 * time.Millisecond)
	}
	return reply, err
}})

// childProcessLayers are the layers that TestGuest can check in a child process, by name.
var childProcessLayers = map[string]backend.Middleware{
	"rounding layer": roundsTermsDown,
	"wrong layer":    layerMistakes[0].layer,
	"retry layer":    retry.Middleware(retry.FullJitter(time.Millisecond, 10*time.Millisecond)),
	"basic layer":    func(b backend.Backend) backend.Backend { return backendtest.New(b) },
	"slow layer":     delaysReplies,
}

func TestRunLayer(t *testing.T) {
	effort.Full(t, "the suite on layers")
	for name, want := range map[string]struct {
		passed bool
		says   string
	}{
		"rounding layer": {passed: false, says: "broken rule renew/extends"},
		"wrong layer":    {passed: false, says: "Acquire is wrong"},
		"retry layer":    {passed: true, says: "the contract is kept\n"},
		"basic layer":    {passed: true, says: "Wait is missing"},
	} {
		if out, passed := runSuiteInChild(t, name); passed != want.passed || !strings.Contains(out, want.says) {
			t.Errorf("%s passed: %v, want %v and %q\n%s", name, passed, want.passed, want.says, out)
		}
	}
}

// The caller of RunLayer has no Harness, and does not know the type that wraps the layer.
func TestLayerReportNamesTheTestAndNoHarnessField(t *testing.T) {
	effort.Full(t, "the suite on layers")
	for _, name := range []string{"retry layer", "slow layer"} {
		out, passed := runSuiteInChild(t, name)
		if want := "conformance of the layer in TestGuest: the contract is kept"; !passed || !containsWords(out, want) {
			t.Errorf("%s passed: %v, want true and %q\n%s", name, passed, want, out)
		}
		for _, advice := range []string{"Harness.", "next step"} {
			if strings.Contains(out, advice) {
				t.Errorf("%s: got %q, want no advice on the harness\n%s", name, advice, out)
			}
		}
	}
}
