package mutex

import "sync"

// maxCalls bounds the renewals, and the releases, that one session makes by itself
// at a time. It is far more than a healthy server needs, and keeps a dead one from
// collecting a goroutine for each of ten thousand holds.
const maxCalls = 256

// workQueue runs jobs in order, maxCalls at a time. Jobs that wait have no goroutine.
type workQueue[T any] struct {
	mu      sync.Mutex
	active  int
	waiting []T
}

// serve runs a job, and then those that have come meanwhile. If maxCalls are running already, it
// only queues the job.
func (q *workQueue[T]) serve(work T, do func(T)) {
	for ok := q.enter(work); ok; work, ok = q.next() {
		do(work)
	}
}

func (q *workQueue[T]) enter(work T) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.active == maxCalls {
		q.waiting = append(q.waiting, work)
		return false
	}
	q.active++
	return true
}

func (q *workQueue[T]) next() (work T, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		q.active--
		q.waiting = nil
		return work, false
	}
	work, q.waiting[0] = q.waiting[0], work
	q.waiting = q.waiting[1:]
	return work, true
}
