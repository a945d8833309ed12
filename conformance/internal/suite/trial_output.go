package suite

import (
	"fmt"
	"sync"
	"testing"
)

// A broken backend can fail in each round of a loop, and put anything into its errors.
const (
	maxAlike   = 5       // messages of one format in a trial
	maxMessage = 8 << 10 // bytes
)

// output prints the messages of a trial, one goroutine at a time.
type output struct {
	tb testing.TB

	mu     sync.Mutex
	counts map[string]int // of the messages of each format
	headed bool           // the heading has been printed
}

func newOutput(tb testing.TB) *output { return &output{tb: tb, counts: make(map[string]int)} }

func (o *output) log(format string, args ...any) {
	o.tb.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	if text, ok := o.admit(format, args...); ok {
		o.tb.Logf("%s", text)
	}
}

// fail fails the test. The first failure prints its heading, which no other failure can overtake,
// and its hint unless that is empty.
func (o *output) fail(heading, hint, format string, args ...any) {
	o.tb.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	first := !o.headed
	if first {
		o.headed = true
		o.tb.Errorf("%s", heading)
	}
	if text, ok := o.admit(format, args...); ok {
		o.tb.Errorf("%s", text)
	}
	if first && hint != "" {
		o.tb.Logf("hint: %s", hint)
	}
}

func (o *output) failed() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.headed
}

// admit returns the text of a message, or false if there were enough like it. o.mu is held.
func (o *output) admit(format string, args ...any) (string, bool) {
	o.counts[format]++
	n := o.counts[format]
	if n > maxAlike {
		return "", false
	}
	text := fmt.Sprintf(format, args...)
	if len(text) > maxMessage {
		text = fmt.Sprintf("%s\n[%d bytes left out]\n%s", text[:maxMessage/2], len(text)-maxMessage, text[len(text)-maxMessage/2:])
	}
	if n == maxAlike {
		text += "\n[further messages like this are left out]"
	}
	return text, true
}
