package contest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// cycles locks and unlocks for as long as a round lasts.
type cycles struct {
	s       *spec
	clients []Client
	locks   []Lock
	checks  *checks
	keys    atomic.Int64 // distinct ones so far
}

func newCycles(s *spec) (*cycles, error) {
	j := &cycles{s: s}
	for i := range s.Clients {
		c, err := open(s)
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
	j.checks, err = openChecks(s.Shared)
	return j, err
}

func (j *cycles) close() {
	for _, c := range j.clients {
		c.Close()
	}
}

func (j *cycles) round(o order, r *report) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer time.AfterFunc(o.For, cancel).Stop()
	waiting := ctx
	if j.s.Patient {
		// It can be cancelled, as that of a real caller, so no lock saves the cost of watching it.
		var end context.CancelFunc
		waiting, end = context.WithCancel(context.Background())
		defer end()
	}
	steady := time.Now().Add(o.For / 4)
	var wg sync.WaitGroup
	all := make([]runner, len(j.locks))
	for i, l := range j.locks {
		_, number := j.s.key(i)
		all[i] = runner{j: j, l: l, check: j.checks.of(number), reader: j.s.Readers, waiting: waiting, steady: steady}
		if j.s.Samples {
			all[i].samples = make([]float64, 0, 1<<16)
		}
		wg.Go(func() { all[i].run(ctx) })
	}
	if j.s.queues() {
		<-ctx.Done()
		r.Sums["seconds"] = time.Since(steady).Seconds()
	}
	wg.Wait()
	var err error
	for i := range all {
		w := &all[i]
		r.Workers = append(r.Workers, worker{w.cycles, micros(w.longest)})
		w.addWrongs(r)
		r.Samples["cycle"] = append(r.Samples["cycle"], w.samples...)
		if err == nil && w.cycles == 0 {
			err = w.err // it never worked
		}
	}
	return err
}

// runner is one goroutine's part of a round.
type runner struct {
	j       *cycles
	l       Lock
	check   *check
	reader  bool
	waiting context.Context // of each Lock
	steady  time.Time       // from which cycles count, if the processes queue

	cycles, failures  int
	violations, stale int
	longest           time.Duration
	samples           []float64
	err               error
}

func (w *runner) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		if w.j.s.Distinct {
			w.l = w.j.clients[0].Mutex(w.j.s.Peer + ":new:" + itoa(int(w.j.keys.Add(1))))
			atomic.StoreInt64(&w.check.token, 0) // tokens of different keys have no order
		}
		if !w.lock(ctx, began) {
			return
		}
		w.enter()
		time.Sleep(w.j.s.Hold)
		w.leave()
		if err := w.l.Unlock(); err != nil {
			w.failed(err)
		}
		if w.j.s.queues() && (ctx.Err() != nil || time.Now().Before(w.steady)) {
			continue
		}
		w.count()
		if w.samples != nil {
			w.samples = append(w.samples, micros(time.Since(began)))
		}
	}
}

// lock tries until it has the lock or the round is over, since some peers give up by themselves. A
// wait that the round cuts off counts up to that moment.
func (w *runner) lock(ctx context.Context, began time.Time) bool {
	for {
		err := w.l.Lock(w.waiting)
		w.longest = max(w.longest, time.Since(began))
		if err == nil {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		w.failed(err)
	}
}

func (w *runner) failed(err error) {
	w.failures++
	w.err = err
}

// addWrongs reports the figures that should be 0.
func (w *runner) addWrongs(r *report) {
	r.Sums["failures"] += float64(w.failures)
	r.Sums["violations"] += float64(w.violations)
	r.Sums["stale"] += float64(w.stale)
}

// enter and leave check exclusion and, if the peer has tokens, their order.
func (w *runner) enter() {
	if atomic.AddInt64(&w.check.inside, 1) != 1 && !w.reader {
		w.violations++
	}
	if t := w.l.Token(); t > 0 && t <= atomic.SwapInt64(&w.check.token, t) {
		w.stale++
	}
}

// count counts a cycle, for this goroutine and for all of the key.
func (w *runner) count() {
	w.cycles++
	atomic.AddInt64(&w.check.cycles, 1)
}

func (w *runner) leave() { atomic.AddInt64(&w.check.inside, -1) }
