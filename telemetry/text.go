package telemetry

import (
	"strconv"
	"unicode/utf8"

	"github.com/distmutex/distmutex/internal/errtext"
)

// escapeInvalidUTF8 returns s if it is valid UTF-8. Otherwise it returns s with Go's escapes, the
// way error messages show a key. OTLP allows only UTF-8, and an exporter drops a whole batch
// because of one invalid string. Using replacement characters instead of escapes could make
// different keys look the same.
func escapeInvalidUTF8(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

// escapeErrorText returns err if its text is valid UTF-8, and otherwise a wrapper that escapes the
// text.
func escapeErrorText(err error) error {
	if utf8.ValidString(err.Error()) {
		return err
	}
	return errtext.Reword(escapeInvalidUTF8(err.Error()), err)
}
