//go:build unix

package job

import (
	"os"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal of this process, or nil if there is none.
type terminal struct{ file *os.File }

func openTerminal() *terminal {
	f, err := os.OpenFile("/dev/tty", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return nil
	}
	return &terminal{f}
}

// foregroundGroup returns the foreground process group, which may read from the terminal and gets
// its signals. It returns zero if there is none.
func (t *terminal) foregroundGroup() int {
	if t == nil {
		return 0
	}
	group, err := unix.IoctlGetInt(int(t.file.Fd()), unix.TIOCGPGRP)
	if err != nil {
		return 0
	}
	return group
}

// inForeground reports whether this process is in the terminal's foreground group. It reports false
// if that group's ID is 0, since every group created outside this process's container appears as 0.
func (t *terminal) inForeground() bool {
	return t.foregroundGroup() != 0 && t.foregroundGroup() == unix.Getpgrp()
}

// giveTo makes group the terminal's foreground process group. The caller must be ignoring SIGTTOU.
func (t *terminal) giveTo(group int) {
	// Ignore errors, since the group may just have ended.
	_ = unix.IoctlSetPointerInt(int(t.file.Fd()), unix.TIOCSPGRP, group)
}

// takeFrom gives the terminal to this process's group, if from is the foreground group.
func (t *terminal) takeFrom(from int) {
	if t != nil && t.foregroundGroup() == from {
		t.giveTo(unix.Getpgrp())
	}
}

// othersMayNeedTerminal reports whether other programs in this process's group may need the
// terminal: the rest of a pipeline, or the script that started this process.
func othersMayNeedTerminal() bool {
	session, err := unix.Getsid(0)
	switch group := unix.Getpgrp(); {
	case err != nil, group == 0, session == os.Getpid():
		return false
	case group != os.Getpid():
		return true
	}
	return inPipeline()
}

// inPipeline reports whether this process's stdin, stdout or stderr is a pipe.
func inPipeline() bool {
	for _, f := range []*os.File{os.Stdin, os.Stdout, os.Stderr} {
		// Count a socket as a pipe, since ksh connects its pipelines with sockets.
		if info, err := f.Stat(); err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 {
			return true
		}
	}
	return false
}
