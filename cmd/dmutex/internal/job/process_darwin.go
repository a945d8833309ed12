package job

import (
	"encoding/binary"
	"strings"

	"golang.org/x/sys/unix"
)

// adoptOrphans does nothing: macOS gives every orphan to process 1.
func adoptOrphans() {}

func canListProcesses() bool { return true }

// listProcesses returns the processes that have not ended.
func listProcesses() (all []process) {
	const stopped, zombie = 4, 5 // SSTOP and SZOMB in sys/proc.h
	infos, err := unix.SysctlKinfoProcSlice("kern.proc.all")
	if err != nil {
		return nil
	}
	for _, info := range infos {
		if info.Proc.P_stat != zombie {
			all = append(all, process{
				Process: Process{PID: int(info.Proc.P_pid), Name: unix.ByteSliceToString(info.Proc.P_comm[:])},
				parent:  int(info.Eproc.Ppid),
				group:   int(info.Eproc.Pgid),
				started: info.Proc.P_starttime.Nano(),
				stopped: info.Proc.P_stat == stopped,
			})
		}
	}
	return all
}

// argumentsOf returns the arguments of a process, or nil if they can't be read.
func argumentsOf(pid int) []string {
	args, _ := readStrings(pid)
	return args
}

// environmentOf returns the environment with which a process was started, or nil if it can't be
// read.
func environmentOf(pid int) []string {
	_, env := readStrings(pid)
	return env
}

func readStrings(pid int) (args, env []string) {
	// The number of arguments comes first, then the program's path, padding, and the strings.
	raw, err := unix.SysctlRaw("kern.procargs2", pid)
	if err != nil || len(raw) < 4 {
		return nil, nil
	}
	_, rest, _ := strings.Cut(string(raw[4:]), "\x00")
	all := strings.Split(strings.TrimLeft(rest, "\x00"), "\x00")
	n := min(int(binary.NativeEndian.Uint32(raw)), len(all))
	return all[:n], all[n:]
}
