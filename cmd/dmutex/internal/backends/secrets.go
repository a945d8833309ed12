package backends

import (
	"io"
	"os"
	"strings"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

// loadPassword returns the password, or "" if there is none.
func (s settings) loadPassword() (string, error) {
	if s.passwordFile.value == "" {
		return s.password.value, nil
	}
	content, err := s.passwordFile.readFile(text.Read)
	if err != nil {
		return "", err
	}
	password := strings.TrimRight(content, "\n")
	if password == "" || strings.Contains(password, "\n") {
		return "", configErrorf(s.passwordFile.origin, "%s has to contain one line, the password", s.passwordFile.value)
	}
	return password, nil
}

// readFile returns the text of the file that the setting names.
func (s setting) readFile(decode func(io.Reader) (string, error)) (string, error) {
	f, err := os.Open(s.value)
	if err != nil {
		return "", configErrorf(s.origin, "%v", err)
	}
	defer f.Close()
	content, err := decode(f)
	if err != nil {
		return "", configErrorf(s.origin, "%s: %v", s.value, err)
	}
	return content, nil
}
