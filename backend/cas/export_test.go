package cas

const ControlKey = controlKey

// Tracked returns how many keys the backend remembers.
func (b *Backend) Tracked() int {
	b.tracker.mu.Lock()
	defer b.tracker.mu.Unlock()
	return len(b.tracker.keys)
}

func QueueKey(key string) string   { return queuePrefix + digest(key) }
func BarrierKey(key string) string { return barrierPrefix + digest(key) }
