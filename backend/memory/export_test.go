package memory

// Keys counts the keys for which b keeps state. It does not count the spare hold of each shard.
func (b *Backend) Keys() int {
	n := 0
	for i := range b.shards {
		s := &b.shards[i]
		s.mu.Lock()
		n += len(s.holds)
		if s.spareHold != nil {
			n--
		}
		s.mu.Unlock()
	}
	return n
}

// Released returns the number of released attempts that b still remembers.
func (b *Backend) Released() int {
	n := 0
	for i := range b.shards {
		s := &b.shards[i]
		s.mu.Lock()
		n += len(s.releasedAttempts)
		s.mu.Unlock()
	}
	return n
}
