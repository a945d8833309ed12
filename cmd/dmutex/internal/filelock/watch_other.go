//go:build !linux

package filelock

// writerWatch exists only on Linux.
type writerWatch struct{}

func watchWriters(string) (w writerWatch, ok bool) { return w, false }

func (writerWatch) sawWriteAttempt() bool { return false }
func (writerWatch) close()                {}
