// Package text reads text as people and their editors write it, and makes text from other processes
// safe to print.
package text

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"unicode/utf16"
)

// MaxSize is the length of the longest text that Read takes.
const MaxSize = 1 << 20

// Read reads a small text in UTF-8 or UTF-16, with or without a byte order mark. It returns UTF-8
// whose lines end with \n. Bytes that are not valid UTF-8 are kept.
func Read(r io.Reader) (string, error) {
	raw, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if err != nil {
		return "", err
	}
	if len(raw) > MaxSize {
		return "", errors.New("it is larger than 1 MB")
	}
	s := string(raw)
	if order := utf16Order(raw); order != nil {
		if len(raw)%2 != 0 {
			return "", errors.New("it begins as UTF-16, and ends as something else: save it as UTF-8")
		}
		units := make([]uint16, len(raw)/2)
		for i := range units {
			units[i] = order.Uint16(raw[2*i:])
		}
		s = string(utf16.Decode(units))
	}
	if strings.Contains(s, "\x00") {
		return "", errors.New("it is neither UTF-8 nor UTF-16: save it as UTF-8")
	}
	// Some Windows tools end a file with Ctrl-Z.
	s = strings.TrimSuffix(strings.TrimPrefix(s, "\ufeff"), "\x1a")
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(s), nil
}

// utf16Order returns the byte order of raw if it begins with a UTF-16 byte order mark, or with an
// ASCII character in UTF-16. Otherwise it returns nil.
func utf16Order(raw []byte) binary.ByteOrder {
	switch {
	case len(raw) < 2:
	case bytes.HasPrefix(raw, []byte{0xff, 0xfe}), raw[1] == 0:
		return binary.LittleEndian
	case bytes.HasPrefix(raw, []byte{0xfe, 0xff}), raw[0] == 0:
		return binary.BigEndian
	}
	return nil
}
