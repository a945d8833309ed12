package contest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// closedLoopJob locks and unlocks for as long as a round lasts.
type closedLoopJob struct {
	s                *jobSpec
	clients          []Client
	locks            []Lock
	checks           *sharedState
	distinctKeyCount atomic.Int64
}

func newClosedLoopJob(s *jobSpec) (*closedLoopJob, error) {
	j := &closedLoopJob{s: s}
	for i := range s.Clients {
		c, err := openClient(s)
		if err != nil {
			return nil, err
		}
		j.clients = append(j.clients, c)
		for g := range s.Goroutines {
			key, _ := s.key(i*s.Goroutines + g)
			j.locks = append(j.locks, c.Mutex(key))
		}
	}
	var err error
	j.checks, err = openSharedState(s.Shared)
	return j, err
}

func (j *closedLoopJob) close() {
	for _, c := range j.clients {
		c.Close()
	}
}

func (j *closedLoopJob) round(o roundRequest, r *roundReport) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer time.AfterFunc(o.For, cancel).Stop()
	waiting := ctx
	if j.s.Patient {
		// Let Lock wait past the end of the round. Its context is still cancellable, like a real
		// caller's, so that every library pays the cost of watching the context.
		var end context.CancelFunc
		waiting, end = context.WithCancel(context.Background())
		defer end()
	}
	steady := time.Now().Add(o.For / 4)
	var wg sync.WaitGroup
	all := make([]cycleRunner, len(j.locks))
	for i, l := range j.locks {
		_, number := j.s.key(i)
		all[i] = cycleRunner{j: j, l: l, check: j.checks.of(number), reader: j.s.Readers, lockCtx: waiting, steadyFrom: steady}
		if j.s.Samples {
			all[i].samples = make([]float64, 0, 1<<16)
		}
		wg.Go(func() { all[i].run(ctx) })
	}
	if j.s.formsQueue() {
		<-ctx.Done()
		r.Sums["seconds"] = time.Since(steady).Seconds()
	}
	wg.Wait()
	var err error
	for i := range all {
		w := &all[i]
		r.Workers = append(r.Workers, workerResult{w.cycles, micros(w.longestWait)})
		w.addErrorCounts(r)
		r.Samples["cycle"] = append(r.Samples["cycle"], w.samples...)
		if err == nil && w.cycles == 0 {
			err = w.err // an error fails the round only if its goroutine completed no cycle
		}
	}
	return err
}

// cycleRunner is one goroutine's part of a round.
type cycleRunner struct {
	j          *closedLoopJob
	l          Lock
	check      *sharedKeyState
	reader     bool
	lockCtx    context.Context // passed to each Lock
	steadyFrom time.Time       // if the processes queue, cycles count only from this time

	cycles, failures        int
	violations, staleTokens int
	longestWait             time.Duration
	samples                 []float64
	err                     error
}

func (w *cycleRunner) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		if w.j.s.Distinct {
			w.l = w.j.clients[0].Mutex(w.j.s.Peer + ":new:" + itoa(int(w.j.distinctKeyCount.Add(1))))
			atomic.StoreInt64(&w.check.token, 0) // tokens of different keys have no order
		}
		if !w.lock(ctx, began) {
			return
		}
		w.enter()
		time.Sleep(w.j.s.Hold)
		w.leave()
		if err := w.l.Unlock(); err != nil {
			w.recordFailure(err)
		}
		if w.j.s.formsQueue() && (ctx.Err() != nil || time.Now().Before(w.steadyFrom)) {
			continue
		}
		w.countCycle()
		if w.samples != nil {
			w.samples = append(w.samples, micros(time.Since(began)))
		}
	}
}

// lock retries until it has the lock or the round is over, since some libraries give up by
// themselves. It reports whether it got the lock. A wait that the end of the round interrupts is
// still recorded.
func (w *cycleRunner) lock(ctx context.Context, began time.Time) bool {
	for {
		err := w.l.Lock(w.lockCtx)
		w.longestWait = max(w.longestWait, time.Since(began))
		if err == nil {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		w.recordFailure(err)
	}
}

func (w *cycleRunner) recordFailure(err error) {
	w.failures++
	w.err = err
}

// addErrorCounts adds the runner's failures, violations and stale tokens to r. All should be 0.
func (w *cycleRunner) addErrorCounts(r *roundReport) {
	r.Sums["failures"] += float64(w.failures)
	r.Sums["violations"] += float64(w.violations)
	r.Sums["stale"] += float64(w.staleTokens)
}

// enter and leave check that holders exclude each other and, if the peer has tokens, that the
// tokens increase.
func (w *cycleRunner) enter() {
	if atomic.AddInt64(&w.check.inside, 1) != 1 && !w.reader {
		w.violations++
	}
	if t := w.l.Token(); t > 0 && t <= atomic.SwapInt64(&w.check.token, t) {
		w.staleTokens++
	}
}

// countCycle adds one cycle to this goroutine's count and to the key's shared count.
func (w *cycleRunner) countCycle() {
	w.cycles++
	atomic.AddInt64(&w.check.cycles, 1)
}

func (w *cycleRunner) leave() { atomic.AddInt64(&w.check.inside, -1) }
