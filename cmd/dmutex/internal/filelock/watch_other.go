//go:build !linux

package filelock

// writerWatch is a stub: watching a file for writers works only on Linux.
type writerWatch struct{}

func watchWriters(string) (w writerWatch, ok bool) { return w, false }

func (writerWatch) sawWriteAttempt() bool { return false }
func (writerWatch) close()                {}
