package cas_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

func TestReaderAtAGateThatStaysClosed(t *testing.T) {
	for closed, want := range map[time.Duration]error{time.Second: nil, 3 * time.Second: backend.ErrHeld} {
		bubble(t, closed.String(), func(t *testing.T) {
			s := newServer(exact)
			stuck, busy, late := checked(t, s), checked(t, s), checked(t, s)
			held, other := read(t, stuck, "stuck", time.Hour), read(t, busy, "busy", time.Hour)
			until := time.Now().Add(closed)
			stuck.setRoute(func(ctx context.Context, r request) error {
				if r.op == "swap" && r.key == "k" && time.Now().Before(until) {
					time.Sleep(10 * ms)
					_ = busy.Renew(ctx, other) // wins the race
				}
				r.apply()
				return nil
			})
			renewed := make(chan error, 1)
			go func() { renewed <- stuck.Renew(t.Context(), held) }()
			time.Sleep(300 * ms)
			if s.data(cas.GateKey("k")) == "" {
				t.Error("the renewal has not closed the gate")
			}

			_, err := late.Acquire(t.Context(), reading("late", time.Hour))
			is(t, "Renew", <-renewed, nil)
			is(t, "Acquire", err, want)
		})
	}
}
