package move

// SpentOwners counts the attempts in pendingUndos.
func (b *Backend) SpentOwners() int {
	b.pendingUndos.mu.Lock()
	defer b.pendingUndos.mu.Unlock()
	return len(b.pendingUndos.notes)
}
