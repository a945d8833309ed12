package cas

const ControlKey = controlKey

// Tracked returns how many keys the backend remembers.
func (b *Backend) Tracked() int {
	b.seen.mu.Lock()
	defer b.seen.mu.Unlock()
	return len(b.seen.keys)
}

func QueueKey(key string) string   { return queuePrefix + digest(key) }
func BarrierKey(key string) string { return barrierPrefix + digest(key) }
