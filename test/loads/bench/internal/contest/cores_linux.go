package contest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"unsafe"
)

// cpuSet is a set of processors, as sched_setaffinity takes it.
type cpuSet [128]byte

// clientCores and serverCores are set once, by pinToCores. Until then they are empty.
var clientCores, serverCores cpuSet

func (c *cpuSet) affinitySyscall(trap uintptr, thread int) error {
	if _, _, errno := syscall.RawSyscall(trap, uintptr(thread), uintptr(len(c)), uintptr(unsafe.Pointer(c))); errno != 0 {
		return errno
	}
	return nil
}

// pinToCores reserves half of the cores for the client processes, and pins this process and its
// servers to the other half. It returns a description for the report. Without pinning, results
// would mostly depend on where the scheduler puts each process.
func pinToCores() (how string, err error) {
	n := runtime.NumCPU()
	if n < 2 {
		return "one core", nil
	}
	var all cpuSet
	if err := all.affinitySyscall(syscall.SYS_SCHED_GETAFFINITY, 0); err != nil {
		return "", err
	}
	for i, seen := 0, 0; i < 8*len(all); i++ {
		if bit := all[i/8] & (1 << (i % 8)); bit != 0 {
			if seen++; seen <= n/2 {
				serverCores[i/8] |= bit
			} else {
				clientCores[i/8] |= bit
			}
		}
	}
	runtime.GOMAXPROCS(n / 2)
	for range 2 { // twice, to catch threads that start during the first pass
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return "", err
		}
		for _, t := range threads {
			id, _ := strconv.Atoi(t.Name())
			if err := serverCores.affinitySyscall(syscall.SYS_SCHED_SETAFFINITY, id); err != nil && err != syscall.ESRCH {
				return "", err
			}
		}
	}
	return fmt.Sprintf("clients pinned to %d of %d cores, servers to the rest", n-n/2, n), nil
}

func startClient(cmd *exec.Cmd) error { return clientCores.start(cmd) }

func startUnpinned(cmd *exec.Cmd) error {
	var all cpuSet
	for i := range all {
		all[i] = clientCores[i] | serverCores[i]
	}
	return all.start(cmd)
}

// start starts a process that is pinned to the cores in c. It briefly pins the calling thread,
// whose affinity the process inherits.
func (c *cpuSet) start(cmd *exec.Cmd) error {
	if *c == (cpuSet{}) {
		return cmd.Start()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := c.affinitySyscall(syscall.SYS_SCHED_SETAFFINITY, 0); err != nil {
		return err
	}
	return errors.Join(cmd.Start(), serverCores.affinitySyscall(syscall.SYS_SCHED_SETAFFINITY, 0))
}
