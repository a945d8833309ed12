package move

// SpentOwners counts the attempts in pendingUndos.
func (b *Backend) SpentOwners() (n int) {
	for range b.pendingUndos.notes.Range {
		n++
	}
	return n
}
