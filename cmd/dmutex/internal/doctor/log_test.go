package doctor

import (
	"errors"
	"log/slog"
	"slices"
	"testing"
)

func TestOnlyAnErrorPutsANodesAnswerInDoubt(t *testing.T) {
	const setAside = "distmutex: a lock server is set aside"
	for name, c := range map[string]struct {
		message string
		args    []any
		stands  bool
	}{
		"slow":         {setAside + ": it does not answer", nil, true},
		"lacks rights": {setAside, []any{"error", errors.New("NOPERM no permissions to access a key")}, false},
		"quarantined":  {setAside, []any{"error", errors.New("quarantined for another 1m")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var log Log
			slog.New(&log).Warn(c.message, append(c.args, "server", "a")...)
			answer := quarantineFinding("a", nil)
			report := Report{answer}
			report.AddLog(&log)
			if slices.Contains(report, answer) != c.stands || report[len(report)-1].Verdict != AtRisk {
				t.Errorf("got %v, want the warning, and the node's answer: %t", report, c.stands)
			}
		})
	}
}
