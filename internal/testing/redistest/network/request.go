package network

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// request is one command of the Redis protocol, as it was sent.
type request struct {
	raw  []byte
	verb string // the command name in lower case
}

// mutates reports whether the request is a command that can change a lock. Such a command does not
// depend on its connection, so the proxy can replay it alone on a new connection.
func (r request) mutates() bool {
	switch r.verb {
	case "eval", "evalsha", "set", "del", "delex", "delifeq":
		return true
	}
	return false
}

const maxValueLength = 512 << 20 // the largest length that a server accepts

// readRequest reads one command: an array of bulk strings, which is what all
// clients send.
func readRequest(in *bufio.Reader) (request, error) {
	var r request
	parts, err := r.readLength(in, '*')
	if err != nil {
		return r, err
	}
	for i := range parts {
		size, err := r.readLength(in, '$')
		if err != nil {
			return r, err
		}
		begin := len(r.raw)
		r.raw = append(r.raw, make([]byte, size+2)...)
		if _, err := io.ReadFull(in, r.raw[begin:]); err != nil {
			return r, err
		}
		if i == 0 {
			r.verb = strings.ToLower(string(r.raw[begin : begin+size]))
		}
	}
	return r, nil
}

// readLength reads a line that consists of the type byte kind and a number, and returns the number.
func (r *request) readLength(in *bufio.Reader, kind byte) (int, error) {
	line, err := in.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	r.raw = append(r.raw, line...)
	n, err := strconv.Atoi(strings.TrimRight(string(line[1:]), "\r\n"))
	if err != nil || line[0] != kind || n < 0 || n > maxValueLength {
		return 0, fmt.Errorf("not a request: %q", line)
	}
	return n, nil
}
