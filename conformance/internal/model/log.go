package model

import (
	"fmt"
	"strings"
	"time"

	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// Fault is an answer that the contract does not allow.
type Fault struct {
	Law  int
	Text string
	Kind stall.FailureKind

	// Passing means that the fault may be transient: a request still in flight, as on a quorum, may
	// explain the answer. The fault is reported only if retries get the same answer.
	Passing bool
}

// Faultf returns the fault of a wrong answer, which is reported without retrying the call.
func Faultf(law int, format string, args ...any) *Fault {
	return &Fault{Law: law, Text: fmt.Sprintf(format, args...), Kind: stall.WrongAnswer}
}

// Provenf returns a fault that is reported even if the test process has stalled.
func Provenf(law int, format string, args ...any) *Fault {
	return &Fault{Law: law, Text: fmt.Sprintf(format, args...), Kind: stall.Proof}
}

// Timingf returns a fault that a stall can cause, such as a lease that ends late.
func Timingf(law int, format string, args ...any) *Fault {
	return &Fault{Law: law, Text: fmt.Sprintf(format, args...), Kind: stall.Timing}
}

// Transientf returns a fault that counts only if it persists.
func Transientf(law int, format string, args ...any) *Fault {
	return &Fault{Law: law, Text: fmt.Sprintf(format, args...), Kind: stall.Timing, Passing: true}
}

// The laws that the models know, by their numbers in the report.
const (
	Exclusion  = 1
	Validity   = 2
	Ownership  = 3
	Repetition = 4
	Tokens     = 5
	NoOrphans  = 10
	Errors     = 12
	Input      = 15
	Sharing    = 16
)

// Log records the calls of one test sequence. Only one goroutine writes it.
type Log struct {
	Steps  int    // the number of steps begun
	Judged int    // the number of answers judged
	Fault  *Fault // nil if there was none

	began time.Time
	calls []loggedCall
	kept  []keptValue
}

type loggedCall struct {
	at       time.Time
	describe func() string
}

type keptValue struct {
	call     int // the call's number, counted from 1
	what     string
	original string
	current  func() string
}

// NewLog returns the log of a sequence that begins now.
func NewLog() *Log { return &Log{began: time.Now()} }

// Add records a call that began at the given time. describe runs only if the log is printed.
func (l *Log) Add(at time.Time, describe func() string) {
	l.calls = append(l.calls, loggedCall{at, describe})
}

// Keep saves what look returns now: a part of the last answer. Review checks it for changes.
func (l *Log) Keep(what string, look func() string) {
	l.kept = append(l.kept, keptValue{len(l.calls), what, look(), look})
}

// KeepError snapshots the text of a non-nil error, so that Review can detect a later change.
func (l *Log) KeepError(err error) {
	if err != nil {
		l.Keep("error", err.Error)
	}
}

// Review sets l.Fault if a value saved by Keep has changed. It never replaces an earlier fault.
func (l *Log) Review() {
	for _, k := range l.kept {
		if now := k.current(); now != k.original && l.Fault == nil {
			l.Fault = Faultf(Errors, "the %s of call %d has changed after the call returned, as if its memory was used again: it was %.200q, and is now %.200q",
				k.what, k.call, k.original, now)
		}
	}
}

// String lists the calls, each with the time from the start of the sequence.
func (l *Log) String() string {
	var text strings.Builder
	for i, c := range l.calls {
		fmt.Fprintf(&text, "%3d. at %-9v %s\n", i+1, c.at.Sub(l.began).Round(time.Millisecond), c.describe())
	}
	return strings.TrimSuffix(text.String(), "\n")
}
