package parallel

import (
	"cmp"
	"sync"
)

// Limit bounds the concurrent calls of one Each or one Queue. It is far more than is needed with a
// healthy server. With a dead server, it prevents ten thousand holds from each blocking a
// goroutine.
const Limit = 256

// Queue runs jobs in order, a bounded number at a time. Jobs that wait have no goroutine.
type Queue struct {
	Max int // the most jobs at a time; zero means Limit

	mu      sync.Mutex
	active  int
	waiting []func()
}

// Start runs job in the background. If the maximum number of jobs is running, job is queued until
// its turn comes.
func (q *Queue) Start(job func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.active == cmp.Or(q.Max, Limit) {
		q.waiting = append(q.waiting, job)
		return
	}
	q.active++
	go q.run(job)
}

func (q *Queue) run(job func()) {
	defer q.startNext()
	job()
}

// startNext starts the first waiting job, if any, after another job has ended.
func (q *Queue) startNext() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		q.active--
		q.waiting = nil
		return
	}
	go q.run(q.waiting[0])
	q.waiting[0] = nil
	q.waiting = q.waiting[1:]
}
