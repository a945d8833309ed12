package gocronlock

import (
	"sync"

	"github.com/distmutex/distmutex/mutex"
)

// maxFailedJobs limits how many failed jobs a Locker remembers, since a one-time job never runs
// again to clear its entry. If a job is evicted, its next failure is reported as new, and its
// recovery is not reported.
const maxFailedJobs = 1024

// failedJobs maps the name of each job whose last run failed to the job's Reporter.
type failedJobs struct {
	mu        sync.Mutex
	reporters map[string]*mutex.Reporter
}

// reporter returns the Reporter for an outcome of the job whose lock is m. It returns nil for a
// success that follows no failure, since there is nothing to report.
func (f *failedJobs) reporter(m *mutex.Leased, outcome error) *mutex.Reporter {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.reporters[m.Key()]
	switch {
	case outcome == nil:
		delete(f.reporters, m.Key())
	case r == nil:
		for job := range f.reporters {
			if len(f.reporters) < maxFailedJobs {
				break
			}
			delete(f.reporters, job)
		}
		r = m.Reporter()
		f.reporters[m.Key()] = r
	}
	return r
}

// jobReporter reports the failures and recoveries of one job. It keeps state between runs only
// while the job is failing.
type jobReporter struct {
	failedJobs *failedJobs
	m          *mutex.Leased
}

func (j jobReporter) Report(err error) {
	if r := j.failedJobs.reporter(j.m, err); r != nil {
		r.Report(err)
	}
}
