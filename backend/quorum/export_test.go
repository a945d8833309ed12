package quorum

import "time"

// Remembered returns the number of keys, owners, repairs and pending releases that a quorum keeps.
func (q *Backend) Remembered() int {
	q.order.mu.Lock()
	q.order.dropExpired(time.Now())
	n := len(q.order.keys) + len(q.order.owners)
	q.order.mu.Unlock()
	q.repairs.mu.Lock()
	n += len(q.repairs.ready) + len(q.repairs.waiting)
	q.repairs.mu.Unlock()
	for _, node := range q.nodes {
		node.pending.mu.Lock()
		n += node.pending.queue.Len()
		node.pending.mu.Unlock()
	}
	return n
}
