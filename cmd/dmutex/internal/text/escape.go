package text

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// affectsTerminal reports whether a terminal may do something with r other than show it.
func affectsTerminal(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}

// Escape writes control characters and invalid bytes as Go does, such as \n and \x1b. The result is
// one line, and has no effect on a terminal.
func Escape(s string) string {
	var b strings.Builder
	for s != "" {
		r, n := utf8.DecodeRuneInString(s)
		if affectsTerminal(r) || r == utf8.RuneError && n == 1 {
			b.WriteString(strings.Trim(strconv.Quote(s[:n]), `"`))
		} else {
			b.WriteString(s[:n])
		}
		s = s[n:]
	}
	return b.String()
}

// WriteJSON writes v as one line of JSON. It also escapes the control characters that JSON allows.
func WriteJSON(w io.Writer, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var line []byte
	for _, r := range string(raw) {
		if affectsTerminal(r) {
			line = fmt.Appendf(line, `\u%04x`, r) // all such characters are below U+10000
		} else {
			line = utf8.AppendRune(line, r)
		}
	}
	_, err = w.Write(append(line, '\n'))
	return err
}
