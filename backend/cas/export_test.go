package cas

const ControlKey = controlKey

// Tracked returns how many keys the backend remembers.
func (b *Backend) Tracked() int {
	b.tracker.mu.Lock()
	defer b.tracker.mu.Unlock()
	return len(b.tracker.keys)
}

// LateCreates returns how many creates the backend remembers because their tokens may be outdated.
func (b *Backend) LateCreates() int {
	b.lateCreates.mu.Lock()
	defer b.lateCreates.mu.Unlock()
	return len(b.lateCreates.expiryByStamp)
}

func QueueKey(key string) string   { return queuePrefix + digest(key) }
func BarrierKey(key string) string { return barrierPrefix + digest(key) }
