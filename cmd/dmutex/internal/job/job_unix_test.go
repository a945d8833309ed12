//go:build unix

package job

import (
	"maps"
	"testing"
)

func TestOnlyAProcessThatGotSIGTERMMakesItsGroupBusy(t *testing.T) {
	busy := process{Process: Process{PID: 10}, group: 1, started: 100}
	denied := process{Process: Process{PID: 20}, group: 2, started: 100}
	ended := process{Process: Process{PID: 30}, group: 3, started: 100}
	reusedPID := process{Process: ended.Process, group: 3, started: 200}

	j := &Job{gotSIGTERM: make(map[processID]bool)}
	j.recordSIGTERM([]process{busy, denied, ended}, []Process{denied.Process})
	got := j.sparedGroups([]process{busy, denied, reusedPID})
	if want := map[int]bool{busy.group: true}; !maps.Equal(got, want) {
		t.Errorf("got the spared groups %v, want %v", got, want)
	}
}
