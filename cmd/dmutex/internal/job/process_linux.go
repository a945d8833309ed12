package job

import (
	"bytes"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// adoptOrphans makes this process the parent of each descendant whose own parent ends. So every
// process of the job remains a descendant of this process.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// canListProcesses reports whether /proc is mounted, and belongs to this PID namespace. Another
// namespace's PIDs would refer to different processes here.
func canListProcesses() bool {
	self, err := os.Readlink("/proc/self")
	return err == nil && self == strconv.Itoa(os.Getpid())
}

// listProcesses returns the processes that have not ended.
func listProcesses() (all []process) {
	if !canListProcesses() {
		return nil
	}
	entries, _ := os.ReadDir("/proc") // after an error, the entries before it are still useful
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}
	return all
}

func readProcess(pid int) (p process, ok bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	// The program's name is in parentheses. Search for the last ')', since the name can contain any
	// character.
	open, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	if err != nil || open < 0 || end < open {
		return p, false
	}
	// These are indexes of the fields after the name: see proc(5).
	const state, parent, group, threads, started, blocked, caught = 0, 1, 2, 17, 19, 29, 31
	fields := strings.Fields(string(stat[end+1:]))
	if len(fields) <= caught || fields[state] == "Z" && fields[threads] == "1" {
		return p, false
	}
	p = process{Process: Process{PID: pid, Name: string(stat[open+1 : end])}}
	p.stopped = fields[state] == "T"
	p.parent, _ = strconv.Atoi(fields[parent])
	p.group, _ = strconv.Atoi(fields[group])
	p.started, _ = strconv.ParseInt(fields[started], 10, 64)

	// A stop signal that is both caught and blocked is being handled, since the kernel blocks a
	// signal while its handler runs.
	const stopSignals = 1<<(unix.SIGTSTP-1) | 1<<(unix.SIGTTIN-1) | 1<<(unix.SIGTTOU-1)
	blockedSignals, _ := strconv.ParseUint(fields[blocked], 10, 64)
	caughtSignals, _ := strconv.ParseUint(fields[caught], 10, 64)
	p.inStopHandler = blockedSignals&caughtSignals&stopSignals != 0
	return p, true
}

// argumentsOf returns the arguments of a process, or nothing useful if they can't be read.
func argumentsOf(pid int) []string { return readStrings(pid, "cmdline") }

// environmentOf returns the environment with which a process was started, if it can be read.
func environmentOf(pid int) []string { return readStrings(pid, "environ") }

func readStrings(pid int, file string) []string {
	all, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/" + file)
	return strings.Split(strings.TrimSuffix(string(all), "\x00"), "\x00")
}
