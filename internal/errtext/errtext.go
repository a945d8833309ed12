// Package errtext edits the messages of errors. It removes keys and addresses from the message of a
// wrapped error, when the outer error already names the key or the server. It edits strings instead
// of error values, since any layer may have wrapped the error with fmt.Errorf.
package errtext

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	// callPrefix matches the beginning of the text of a backend.Error or a backend.QuorumError. Its
	// first group captures the end of any word just before the verb. Such a word means that the
	// verb belongs to some other error's sentence.
	callPrefix = regexp.MustCompile(`(\w[ -])?\b(?:lock|unlock|acquire|wait|renew|park|release) ("(?:[^"\\]|\\.)*")(?:: | on )`)

	// contextEndPrefix matches what package retry puts before a cause when the context has ended.
	contextEndPrefix = regexp.MustCompile(`context (?:deadline exceeded|canceled), after: `)

	// socketPrefix matches the beginning of a net.OpError.
	socketPrefix = regexp.MustCompile(`\b((?:dial|read|write) (?:tcp[46]?|unix)) (?:\S*->)?(\S+): `)
)

// Reword returns an error that wraps err, but has the given text.
func Reword(text string, err error) error { return &rewordedError{text, err} }

type rewordedError struct {
	text string
	err  error
}

func (e *rewordedError) Error() string { return e.text }
func (e *rewordedError) Unwrap() error { return e.err }

// WithoutKey removes prefixes such as `acquire "key": ` from the error messages in text, if they
// name the given key. It keeps the name of a node that follows such a prefix.
func WithoutKey(text, key string) string {
	quoted := strconv.Quote(key)
	if !strings.Contains(text, quoted) {
		return text
	}
	return callPrefix.ReplaceAllStringFunc(text, func(prefix string) string {
		if parts := callPrefix.FindStringSubmatch(prefix); parts[1] == "" && parts[2] == quoted {
			return ""
		}
		return prefix
	})
}

// WithoutContextEnd removes the end of a context from the errors of package retry in text. It is
// for an error that is quoted to another caller, whose context that was not.
func WithoutContextEnd(text string) string { return contextEndPrefix.ReplaceAllString(text, "") }

// WithoutAddress removes address from the connection errors and the "identify" errors in text.
func WithoutAddress(text, address string) string {
	if !strings.Contains(text, address) {
		return text
	}
	text = strings.ReplaceAll(text, "identify "+address+": ", "")
	return socketPrefix.ReplaceAllStringFunc(text, func(prefix string) string {
		if parts := socketPrefix.FindStringSubmatch(prefix); parts[2] == address {
			return parts[1] + ": "
		}
		return prefix
	})
}

// WithoutAddresses removes all addresses from the connection errors in text.
func WithoutAddresses(text string) string { return socketPrefix.ReplaceAllString(text, "$1: ") }

// Round rounds a measured duration to a precision that suits an error message.
func Round(d time.Duration) time.Duration {
	switch {
	case d < time.Second:
		return d.Round(time.Millisecond)
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Second)
}
