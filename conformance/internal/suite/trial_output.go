package suite

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// These limit the output: a broken backend can fail in every loop round, with errors of any size.
const (
	maxMessagesPerFormat = 5 // counted per trial
	maxMessageBytes      = 8 << 10
)

// trialOutput prints the messages of a trial, one goroutine at a time.
type trialOutput struct {
	tb testing.TB

	mu             sync.Mutex
	countByFormat  map[string]int
	headingPrinted bool
	retries        []string // one message for each call that was repeated
}

func newOutput(tb testing.TB) *trialOutput {
	return &trialOutput{tb: tb, countByFormat: make(map[string]int)}
}

func (o *trialOutput) log(format string, args ...any) {
	o.tb.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	if text, ok := o.admit(format, args...); ok {
		o.tb.Logf("%s", text)
	}
}

// noteRetry records that a call is repeated after err. Injected faults cause many such errors, so
// only a case that fails prints them.
func (o *trialOutput) noteRetry(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if text, ok := o.admit("repeated after %v", err); ok {
		o.retries = append(o.retries, text)
	}
}

// showRetries prints what noteRetry has recorded.
func (o *trialOutput) showRetries(tb testing.TB) {
	tb.Helper()
	o.mu.Lock()
	text := strings.Join(o.retries, "\n")
	o.mu.Unlock() // tb may print through o
	if text != "" {
		tb.Logf("%s", text)
	}
}

// fail fails the test with a message. For the first failure, it also prints the heading before the
// message, and any hint after it.
func (o *trialOutput) fail(heading, hint, format string, args ...any) {
	o.tb.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	first := !o.headingPrinted
	if first {
		o.headingPrinted = true
		o.tb.Errorf("%s", heading)
	}
	if text, ok := o.admit(format, args...); ok {
		o.tb.Errorf("%s", text)
	}
	if first && hint != "" {
		o.tb.Logf("hint: %s", hint)
	}
}

func (o *trialOutput) failed() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.headingPrinted
}

// admit formats a message, or returns false if its format was printed too often. o.mu is held.
func (o *trialOutput) admit(format string, args ...any) (string, bool) {
	o.countByFormat[format]++
	n := o.countByFormat[format]
	if n > maxMessagesPerFormat {
		return "", false
	}
	text := fmt.Sprintf(format, args...)
	if len(text) > maxMessageBytes {
		text = fmt.Sprintf("%s\n[%d bytes left out]\n%s", text[:maxMessageBytes/2], len(text)-maxMessageBytes, text[len(text)-maxMessageBytes/2:])
	}
	if n == maxMessagesPerFormat {
		text += "\n[further messages like this are left out]"
	}
	return text, true
}
