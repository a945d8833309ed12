package move

// SpentOwners counts the owners that are remembered.
func (b *Backend) SpentOwners() int {
	b.spent.mu.Lock()
	defer b.spent.mu.Unlock()
	return len(b.spent.notes)
}
