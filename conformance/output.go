package conformance

import (
	"fmt"
	"sync/atomic"
)

// A broken backend can fail in each round of a loop, and put anything into its errors.
const (
	maxAlike   = 5       // messages of one format in a trial
	maxMessage = 8 << 10 // bytes
)

// say prints a message, which may fail the test, unless the trial has printed enough like it.
func (t *trial) say(fails bool, format string, args ...any) {
	t.Helper()
	count, _ := t.said.LoadOrStore(format, new(atomic.Int64))
	n := count.(*atomic.Int64).Add(1)
	if n > maxAlike {
		return
	}
	text := fmt.Sprintf(format, args...)
	if len(text) > maxMessage {
		text = fmt.Sprintf("%s\n[%d bytes left out]\n%s", text[:maxMessage/2], len(text)-maxMessage, text[len(text)-maxMessage/2:])
	}
	if n == maxAlike {
		text += "\n[further messages like this are left out]"
	}
	if fails {
		t.TB.Errorf("%s", text)
	} else {
		t.TB.Logf("%s", text)
	}
}

func (t *trial) Logf(format string, args ...any) {
	t.Helper()
	t.say(false, format, args...)
}
