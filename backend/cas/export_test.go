package cas

const ControlKey = controlKey

// Tracked returns how many keys the backend remembers.
func (b *Backend) Tracked() int {
	b.seen.mu.Lock()
	defer b.seen.mu.Unlock()
	return len(b.seen.keys)
}

func LineKey(key string) string { return linePrefix + digest(key) }
func GateKey(key string) string { return gatePrefix + digest(key) }
