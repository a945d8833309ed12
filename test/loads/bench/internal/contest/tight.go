package contest

import (
	"context"
)

// tightLoopJob locks and unlocks a given number of times in a bare loop, whose instructions can be
// counted.
type tightLoopJob struct {
	c      Client
	l      Lock
	cycles int
}

func newTightLoopJob(s *jobSpec) (*tightLoopJob, error) {
	c, err := openClient(s)
	if err != nil {
		return nil, err
	}
	return &tightLoopJob{c, c.Mutex("bench:one"), s.Cycles}, nil
}

func (j *tightLoopJob) close() { j.c.Close() }

func (j *tightLoopJob) round(roundRequest, *roundReport) error {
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
