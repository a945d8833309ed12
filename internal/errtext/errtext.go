// Package errtext shortens the text of a cause, for an error that names the key or the server
// itself. It works on texts, since any layer may have wrapped the cause with fmt.Errorf.
package errtext

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	// callPrefix matches the beginning of a backend.Error or a backend.QuorumError. It also matches
	// a word before it, which shows that the verb is a part of somebody else's sentence.
	callPrefix = regexp.MustCompile(`(\w[ -])?\b(?:lock|unlock|acquire|wait|renew|park|release) ("(?:[^"\\]|\\.)*")(?:: | on )`)

	// socketPrefix matches the beginning of a net.OpError.
	socketPrefix = regexp.MustCompile(`\b((?:dial|read|write) (?:tcp[46]?|unix)) (?:\S*->)?(\S+): `)
)

// WithoutKey removes the verb and the key from each error about key in text. The node stays.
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

// WithoutAddress removes address from each error in text of a connection to it, or of its identification.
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

// WithoutAddresses removes the addresses from each error in text of any connection.
func WithoutAddresses(text string) string { return socketPrefix.ReplaceAllString(text, "$1: ") }

// Round drops the digits of a measured time that tell a reader nothing.
func Round(d time.Duration) time.Duration {
	switch {
	case d < time.Second:
		return d.Round(time.Millisecond)
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Second)
}
