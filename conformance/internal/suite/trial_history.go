package suite

import (
	"fmt"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

// judgeHistory fails the case if the recorded calls show two holders or too small a token.
func judgeHistory(t *trial) {
	t.Helper()
	if v := t.history.Of(t.key).Scan(t.h.Unfenced); v != nil {
		t.noteViolation(v)
		t.provenFatalf("%s", v.Text)
	}
}

// showHistory prints the end of the history, and saves a picture of it if Harness.Dir is set.
func showHistory(t *trial) {
	t.Helper()
	h := t.history.Of(t.key)
	if h.Empty() {
		return
	}
	t.Logf("%s", h.Timeline(t.violation))
	if t.h.Dir == "" {
		return
	}
	heading := fmt.Sprintf("%s: %s", t.id, t.rule)
	path, err := report.Save(t.h.Dir, t.Name()+".svg", []byte(h.Picture(heading, t.violation, t.h.Seed)))
	if err != nil {
		t.Logf("the picture could not be written: %v", err)
		return
	}
	t.Logf("a picture of it: %s", path)
}
