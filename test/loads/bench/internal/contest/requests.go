package contest

import (
	"bufio"
	"bytes"
	"io"
	"strconv"
	"sync/atomic"
)

// countRequests adds 1 to n for each command that a client sends to Redis, until the stream ends or
// is not valid RESP. A sentinel takes no locks, so its commands don't count.
func countRequests(stream io.Reader, n *atomic.Int64) {
	r := bufio.NewReaderSize(stream, 32<<10)
	for {
		fromSentinel, err := skipCommand(r)
		if err != nil || fromSentinel {
			return
		}
		n.Add(1)
	}
}

// sentinelNamePrefix is the prefix of a sentinel's connection name. A sentinel sets that name with
// its first command.
var sentinelNamePrefix = []byte("sentinel-")

// skipCommand reads and discards one command. It reports whether an argument starts with
// "sentinel-", which shows that a sentinel has sent the command.
func skipCommand(r *bufio.Reader) (fromSentinel bool, err error) {
	arguments, err := readLength(r)
	if err != nil {
		return false, err
	}
	for range arguments {
		size, err := readLength(r)
		if err != nil {
			return false, err
		}
		if start, _ := r.Peek(min(size, len(sentinelNamePrefix))); bytes.Equal(start, sentinelNamePrefix) {
			fromSentinel = true
		}
		if _, err := r.Discard(size + len("\r\n")); err != nil {
			return false, err
		}
	}
	return fromSentinel, nil
}

// readLength reads the header of an array or a string, such as "*3\r\n".
func readLength(r *bufio.Reader) (int, error) {
	line, err := r.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseUint(string(bytes.TrimSpace(line[1:])), 10, 31)
	return int(n), err
}
