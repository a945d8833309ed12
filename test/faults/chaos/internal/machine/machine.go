package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Machine controls the monotonic clock of one process. Its methods are safe for concurrent use.
type Machine struct {
	pid        int
	pidFD      int
	listenerFD int
	gone       chan struct{}

	mu          sync.Mutex
	asleep      bool
	suspendedAt int64 // a reading of the monotonic clock
	slept       int64 // the total length of all earlier suspensions
}

// Adopt waits until the process pid has called Enter. The returned Machine then answers that
// process's clock readings until the process ends.
func Adopt(pid int) (*Machine, error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	listener, err := listenerOf(pid, process)
	if err != nil {
		unix.Close(process)
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	m := &Machine{pid: pid, pidFD: process, listenerFD: listener, gone: make(chan struct{})}
	go m.serveClockCalls()
	return m, nil
}

// listenerOf returns a copy of the seccomp listener that Enter opened in the given process. The
// process's clock readings arrive on that file descriptor.
func listenerOf(pid, process int) (int, error) {
	ends := []unix.PollFd{{Fd: int32(process), Events: unix.POLLIN}}
	for begun := time.Now(); time.Since(begun) < 10*time.Second; {
		names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
		for _, name := range names {
			if what, _ := os.Readlink(name); what == "anon_inode:seccomp notify" {
				number, err := strconv.Atoi(filepath.Base(name))
				if err != nil {
					return 0, err
				}
				return unix.PidfdGetfd(process, number, 0)
			}
		}
		if n, err := unix.Poll(ends, 1); err == nil && n > 0 {
			return 0, unix.ESRCH
		}
	}
	return 0, errors.New("it does not enter")
}

// Asleep says whether the process is suspended.
func (m *Machine) Asleep() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.asleep
}

// Suspend stops the process and its clock. Only Resume may continue the process.
func (m *Machine) Suspend() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.asleep {
		return nil
	}
	if err := m.signal(unix.SIGSTOP); err != nil {
		return err
	}
	if err := m.awaitStopped(); err != nil {
		return errors.Join(err, m.signal(unix.SIGCONT))
	}
	m.asleep, m.suspendedAt = true, ReadClock(unix.CLOCK_MONOTONIC)
	return nil
}

// Resume continues the process. The process's clock continues from the time at which Suspend
// stopped it.
func (m *Machine) Resume() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.asleep {
		return nil
	}
	m.slept += ReadClock(unix.CLOCK_MONOTONIC) - m.suspendedAt
	m.asleep = false
	return m.signal(unix.SIGCONT)
}

// signal sends sig to the process. The caller must hold mu.
func (m *Machine) signal(sig unix.Signal) error {
	select {
	case <-m.gone:
		return unix.ESRCH
	default:
		return unix.PidfdSendSignal(m.pidFD, sig, nil, 0)
	}
}

// Gone is closed when the process has ended.
func (m *Machine) Gone() <-chan struct{} { return m.gone }

// awaitStopped waits until all threads have stopped, since a signal takes a moment.
func (m *Machine) awaitStopped() error {
	for begun := time.Now(); time.Since(begun) < 5*time.Second; time.Sleep(100 * time.Microsecond) {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", m.pid))
		if err != nil || len(threads) == 0 {
			return errors.Join(err, unix.ESRCH)
		}
		running := false
		for _, name := range threads {
			text, err := os.ReadFile(name)
			_, state, _ := strings.Cut(string(text), ") ")
			running = running || err == nil && !strings.HasPrefix(state, "T")
		}
		if !running {
			return nil
		}
	}
	return fmt.Errorf("process %d does not stop", m.pid)
}

// The kernel's struct seccomp_notif and seccomp_notif_resp.
type (
	seccompRequest struct {
		id         uint64
		pid, flags uint32
		nr         int32
		arch       uint32
		ip         uint64
		args       [6]uint64
	}
	seccompResponse struct {
		id    uint64
		val   int64
		err   int32
		flags uint32
	}
)

// serveClockCalls answers the process's clock_gettime calls, one at a time. The process may be
// stopped or killed at any time. A stopped process repeats its call when it continues.
func (m *Machine) serveClockCalls() {
	runtime.LockOSThread() // never unlocked, so no other goroutine inherits the thread's priority
	atOnce := unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_FIFO, Priority: 1}
	// Ask for real-time priority. Ignore a failure, which only slows down the clock readings of the
	// adopted process.
	unix.SchedSetAttr(0, &atOnce, 0)
	defer m.markGone()
	for {
		var q seccompRequest
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(m.listenerFD), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&q))); errno {
		case 0:
		case unix.EINTR:
			continue
		// The error is ENOENT: the process was interrupted while it read the clock, or has ended.
		default:
			if m.ended() {
				return
			}
			continue
		}
		r := seccompResponse{id: q.id}
		if err := m.writeTime(int(q.pid), uintptr(q.args[1])); err != nil {
			r.err = -int32(unix.EFAULT)
		}
		unix.Syscall(unix.SYS_IOCTL, uintptr(m.listenerFD), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&r)))
	}
}

func (m *Machine) markGone() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.gone)
	unix.Close(m.listenerFD)
	unix.Close(m.pidFD)
}

func (m *Machine) ended() bool {
	fds := []unix.PollFd{{Fd: int32(m.listenerFD), Events: unix.POLLIN}}
	n, err := unix.Poll(fds, 0)
	return err == nil && n == 1 && fds[0].Revents&unix.POLLHUP != 0
}

// writeTime answers a clock_gettime call: it writes the process's simulated monotonic time to the
// address that the calling thread passed.
func (m *Machine) writeTime(thread int, where uintptr) error {
	m.mu.Lock()
	now := m.suspendedAt
	if !m.asleep {
		now = ReadClock(unix.CLOCK_MONOTONIC)
	}
	t := unix.NsecToTimespec(now - m.slept)
	m.mu.Unlock()
	size := int(unsafe.Sizeof(t))
	local := []unix.Iovec{{Base: (*byte)(unsafe.Pointer(&t))}}
	local[0].SetLen(size)
	_, err := unix.ProcessVMWritev(thread, local, []unix.RemoteIovec{{Base: where, Len: size}}, 0)
	return err
}

// ReadClock reads a clock with a system call, in nanoseconds.
func ReadClock(clock int32) int64 {
	var t unix.Timespec
	if err := unix.ClockGettime(clock, &t); err != nil {
		panic(err) // there is no such clock
	}
	return t.Nano()
}
