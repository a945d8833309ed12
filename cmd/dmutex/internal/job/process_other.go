//go:build unix && !linux && !darwin

package job

// On these systems dmutex can't list processes, so a job consists only of its process group, and
// the functions below are stubs.

func adoptOrphans()              {}
func canListProcesses() bool     { return false }
func listProcesses() []process   { return nil }
func argumentsOf(int) []string   { return nil }
func environmentOf(int) []string { return nil }
