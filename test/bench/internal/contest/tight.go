package contest

import (
	"cmp"
	"context"
	"time"
)

// tight locks and unlocks in a bare loop, for locks that are faster than reading the clock.
type tight struct {
	c      Client
	l      Lock
	cycles int
}

func newTight(s *spec) (*tight, error) {
	c, err := open(s)
	if err != nil {
		return nil, err
	}
	return &tight{c, c.Mutex("bench:one"), s.Cycles}, nil
}

func (j *tight) close() { j.c.Close() }

func (j *tight) round(o order, r *report) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	began := time.Now()
	n, batch := 0, cmp.Or(j.cycles, 1000)
	for n == 0 || j.cycles == 0 && time.Since(began) < o.For {
		for range batch {
			if err := j.l.Lock(ctx); err != nil {
				return err
			}
			if err := j.l.Unlock(); err != nil {
				return err
			}
		}
		n += batch
	}
	r.Workers = []worker{{Cycles: n}}
	r.Sums["per cycle"] = micros(time.Since(began)) * 1000 / float64(n)
	return nil
}
