//go:build unix

package contest

import (
	"fmt"
	"os"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// sharedKeyState is the state of one key that all processes of a scenario share in memory.
type sharedKeyState struct {
	inside   int64 // the number of goroutines in the critical section
	token    int64 // the last hold's token
	holder   int64 // the number of the process that held the key last
	released int64 // when the last holder began to unlock, in Unix nanoseconds
	cycles   int64 // cycles completed by all processes
	_        [3]int64
}

const maxSharedKeys = 1024

// sharedState is a memory-mapped file through which the processes verify mutual exclusion and count
// cycles.
type sharedState struct{ all []sharedKeyState }

func openSharedState(path string) (*sharedState, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size := maxSharedKeys * int(unsafe.Sizeof(sharedKeyState{}))
	if err := f.Truncate(int64(size)); err != nil {
		return nil, err
	}
	b, err := syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("share %s: %w", path, err)
	}
	return &sharedState{unsafe.Slice((*sharedKeyState)(unsafe.Pointer(&b[0])), maxSharedKeys)}, nil
}

// cycles returns the number of cycles of all keys.
func (c *sharedState) cycles() (n int64) {
	for i := range c.all {
		n += atomic.LoadInt64(&c.all[i].cycles)
	}
	return n
}

func (c *sharedState) of(key int) *sharedKeyState { return &c.all[key%maxSharedKeys] }

// cpuTime is the processor time that this process has used.
func cpuTime() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
