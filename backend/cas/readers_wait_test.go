package cas_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

func TestReaderSpendsLittleOfItsTermAtTheGate(t *testing.T) {
	for ttl, want := range map[time.Duration]error{time.Hour: nil, 100 * ms: backend.ErrHeld} {
		bubble(t, ttl.String(), func(t *testing.T) {
			s := newServer(exact)
			stuck, busy, late := checked(t, s), checked(t, s), checked(t, s)
			held, other := read(t, stuck, "stuck", time.Hour), read(t, busy, "busy", time.Hour)
			until := time.Now().Add(350 * ms)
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

			_, err := late.Acquire(t.Context(), reading("late", ttl))
			is(t, "Renew", <-renewed, nil)
			is(t, "Acquire", err, want)
		})
	}
}

func TestReaderThatLostItsFirstRacePollsOften(t *testing.T) {
	bubble(t, "for the last room", func(t *testing.T) {
		s := newServer(exact)
		others, c := checked(t, s), connect(t, s, false, nil)
		is(t, "Check", c.Check(t.Context()), nil)
		for i := range 47 {
			read(t, others, fmt.Sprint(i), time.Hour)
		}
		c.setRoute(distant(2 * ms))
		w := waitFor(t.Context(), c, reading("loser", time.Hour))
		time.Sleep(2 * ms) // it has read the lock
		winner := read(t, others, "winner", time.Hour)
		time.Sleep(100 * ms)
		is(t, "Release", others.Release(t.Context(), winner), nil)
		served(t, w, 50*ms)
	})
}

func TestReadersThatPollEnterAtASteadyPace(t *testing.T) {
	inScene(t, "although their group grows old", func(s scene) {
		var last <-chan outcome
		for i := range 40 {
			c := connect(s.T, s.server, false, nil)
			is(s.T, "Check", c.Check(s.Context()), nil)
			last = waitFor(s.Context(), c, reading(fmt.Sprint(i), time.Hour))
		}
		s.release()
		served(s.T, last, 500*ms)
	})
}
