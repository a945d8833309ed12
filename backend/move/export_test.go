package move

// SpentOwners counts the owners that are remembered.
func (b *Backend) SpentOwners() int {
	b.pendingUndos.mu.Lock()
	defer b.pendingUndos.mu.Unlock()
	return len(b.pendingUndos.notes)
}
