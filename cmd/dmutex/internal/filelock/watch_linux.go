package filelock

import "golang.org/x/sys/unix"

// writerWatch is an inotify descriptor.
type writerWatch int

// watchWriters begins to watch a file. ok is false if it can't see all of the file's writers.
func watchWriters(path string) (w writerWatch, ok bool) {
	if NetworkFileSystem(path) != "" {
		return 0, false
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return 0, false
	}
	if _, err := unix.InotifyAddWatch(fd, path, unix.IN_CLOSE_WRITE); err != nil {
		_ = unix.Close(fd)
		return 0, false
	}
	return writerWatch(fd), true
}

// sawWriteAttempt reports whether a process has closed the file since the last call, after opening
// it for writing.
func (w writerWatch) sawWriteAttempt() bool {
	var events [1024]byte // enough, since the kernel merges identical events
	n, _ := unix.Read(int(w), events[:])
	return n > 0
}

func (w writerWatch) close() { _ = unix.Close(int(w)) }
