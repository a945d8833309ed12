package contest

import (
	"context"
)

// tight locks and unlocks a given number of times in a bare loop, whose instructions can be counted.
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

func (j *tight) round(order, *report) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for range j.cycles {
		if err := j.l.Lock(ctx); err != nil {
			return err
		}
		if err := j.l.Unlock(); err != nil {
			return err
		}
	}
	return nil
}
