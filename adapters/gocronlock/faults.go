package gocronlock

import (
	"sync"

	"github.com/distmutex/distmutex/mutex"
)

// maxFaults limits the failed jobs that a Locker remembers, since a one-time job never recovers. A
// job that was forgotten reports its next failure again, and no recovery before that.
const maxFaults = 1024

// faults has the Reporters of the jobs whose last run failed, by name.
type faults struct {
	mu   sync.Mutex
	open map[string]*mutex.Reporter
}

// reporter returns the Reporter for an outcome of the job with the lock m, or nil if it is no news.
func (f *faults) reporter(m *mutex.Leased, outcome error) *mutex.Reporter {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.open[m.Key()]
	switch {
	case outcome == nil:
		delete(f.open, m.Key())
	case r == nil:
		for job := range f.open {
			if len(f.open) < maxFaults {
				break
			}
			delete(f.open, job)
		}
		r = m.Reporter()
		f.open[m.Key()] = r
	}
	return r
}

// jobReporter is the Reporter of one job. It takes no memory between runs while the job goes well.
type jobReporter struct {
	faults *faults
	m      *mutex.Leased
}

func (j jobReporter) Report(err error) {
	if r := j.faults.reporter(j.m, err); r != nil {
		r.Report(err)
	}
}
