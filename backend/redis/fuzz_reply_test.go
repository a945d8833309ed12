package redis_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// cannedServer is a fake server with two fixed replies: native for the native delete commands, and
// answer for all other commands on a lock.
type cannedServer struct{ answer, native []byte }

func (l cannedServer) dial(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		// Use a buffer that holds a whole pipeline. net.Pipe has no buffer, so otherwise the client
		// and this server could both block in Write.
		r := bufio.NewReaderSize(theirs, 1<<16)
		for {
			args, err := readCommand(r)
			if err != nil {
				return
			}
			if _, err := theirs.Write(l.reply(args)); err != nil {
				return
			}
		}
	}()
	return ours, nil
}

func (l cannedServer) reply(args []string) []byte {
	switch strings.ToLower(args[0]) {
	case "hello", "info":
		return []byte("-ERR unknown command\r\n")
	case "client", "multi", "watch", "unwatch":
		return []byte("+OK\r\n")
	case "delex", "delifeq":
		return l.native
	}
	// The test locks the key "first" only so that the backend finds out whether the server has
	// native delete commands. Give that call fixed replies.
	if slices.Contains(args, "first") {
		return map[string][]byte{"set": []byte("+OK\r\n"), "pttl": []byte(":1\r\n"), "get": []byte("$-1\r\n"), "evalsha": []byte("*0\r\n")}[strings.ToLower(args[0])]
	}
	return l.answer
}

// readCommand reads the words of one command.
func readCommand(r *bufio.Reader) ([]string, error) {
	head, err := r.ReadString('\n')
	if err != nil {
		return nil, err
	}
	n, _ := strconv.Atoi(strings.Trim(head, "*\r\n"))
	args := make([]string, n)
	for i := range args {
		if head, err = r.ReadString('\n'); err != nil {
			return nil, err
		}
		size, _ := strconv.Atoi(strings.Trim(head, "$\r\n"))
		word := make([]byte, size+2)
		if _, err = io.ReadFull(r, word); err != nil {
			return nil, err
		}
		args[i] = string(word[:size])
	}
	return args, nil
}

// parseRESP strictly parses one RESP2 reply into an int64, a string, an error, nil or a []any. ok
// reports whether the reply is valid and complete.
func parseRESP(b []byte) (v any, rest []byte, ok bool) {
	head, rest, ok := bytes.Cut(b, []byte("\r\n"))
	if !ok || len(head) == 0 || bytes.ContainsAny(head, "\r\n") {
		return nil, nil, false
	}
	text := string(head[1:])
	n, err := strconv.ParseInt(text, 10, 64)
	switch head[0] {
	case '+':
		return text, rest, true
	case '-':
		return errors.New(text), rest, true
	case ':':
		return n, rest, err == nil && strconv.FormatInt(n, 10) == text
	case '$':
		if text == "-1" {
			return nil, rest, true
		}
		if err != nil || n < 0 || int64(len(rest)) < n+2 || string(rest[n:n+2]) != "\r\n" {
			return nil, nil, false
		}
		return string(rest[:n]), rest[n+2:], true
	case '*':
		if text == "-1" {
			return nil, rest, true
		}
		if err != nil || n < 0 || n > 64 {
			return nil, nil, false
		}
		all := []any{}
		for range n {
			if v, rest, ok = parseRESP(rest); !ok {
				return nil, nil, false
			}
			all = append(all, v)
		}
		return all, rest, true
	}
	return nil, nil, false
}

// The backend reports a lock as granted, held, lost or released only if the server's reply says
// exactly that. Any other reply is an unknown outcome.
func FuzzReplies(f *testing.F) {
	for _, s := range []string{
		"*4\r\n:1\r\n$16\r\n1795000000123456\r\n$16\r\n1795000000123456\r\n$16\r\n1795000000123400\r\n", "*4\r\n:1\r\n$1\r\n5\r\n$1\r\n9\r\n$1\r\n6\r\n",
		"*3\r\n:1\r\n$1\r\n5\r\n$1\r\n9\r\n", "*4\r\n:0\r\n$1\r\n5\r\n:100\r\n$16\r\n1795000000123456\r\n",
		"*4\r\n:0\r\n$1\r\n5\r\n:9223372036854775807\r\n$16\r\n1795000000123456\r\n", "*4\r\n:0\r\n$1\r\n5\r\n:-9223372036854775808\r\n$1\r\n1\r\n",
		"*4\r\n:1\r\n$1\r\n0\r\n$1\r\n1\r\n$1\r\n1\r\n", "*4\r\n:1\r\n$2\r\n-5\r\n$1\r\n1\r\n$1\r\n1\r\n", "*4\r\n:1\r\n$16\r\n9007199254740993\r\n$1\r\n1\r\n$1\r\n1\r\n",
		"*4\r\n:1\r\n:5\r\n:1\r\n$1\r\n1\r\n", "*3\r\n$1\r\n1\r\n$1\r\n5\r\n$1\r\n1\r\n", "*3\r\n:-1\r\n$1\r\n5\r\n$1\r\n1\r\n", "*3\r\n:7\r\n$1\r\n5\r\n$1\r\n1\r\n",
		"*4\r\n:1\r\n$2\r\n+5\r\n$1\r\n1\r\n$1\r\n1\r\n", "*2\r\n:1\r\n$1\r\n5\r\n", "*1\r\n:1\r\n", "*1\r\n:0\r\n", "*1\r\n:-1\r\n", "*1\r\n:-2\r\n", "*1\r\n:2\r\n",
		"*0\r\n", "*-1\r\n", "*1\r\n*0\r\n", "*1\r\n$-1\r\n", "*2\r\n:0\r\n:5\r\n", "*2\r\n:1\r\n:5\r\n", "$-1\r\n", ":1\r\n", ":0\r\n", "+OK\r\n", "+QUEUED\r\n",
		"$5\r\nowner\r\n", "-ERR x\r\n", "-NOSCRIPT x\r\n", "-NOPERM x\r\n", "-ERR unknown command\r\n", "-ERR syntax error\r\n", "-MOVED 1 h:1\r\n", "$0\r\n\r\n",
	} {
		f.Add([]byte(s), []byte(":0\r\n"))
		f.Add([]byte(s), []byte("-ERR unknown command\r\n"))
		f.Add([]byte(s), []byte("$-1\r\n"))
		f.Add([]byte(":1\r\n"), []byte(s))
	}
	f.Add([]byte("+0\r\n"), []byte("$1\r\n1\r\n"))
	f.Add([]byte("+0\r\n"), []byte(":1\r\n"))
	f.Fuzz(func(t *testing.T, answer, native []byte) {
		v, rest, ok := parseRESP(answer)
		own, more, whole := parseRESP(native)
		if !ok || !whole || len(rest)+len(more) > 0 {
			return // go-redis closes the connection after a malformed reply
		}
		for _, plain := range []bool{false, true} {
			said := fuzzedReply{value: v, plain: plain, native: !bytes.HasPrefix(native, []byte("-")), deleted: own == int64(1)}
			checkVerbOutcomes(t, cannedServer{answer, native}, said)
		}
	})
}

// checkVerbOutcomes calls Acquire, Renew and Release on the server l, and checks that each outcome
// is allowed for the reply s.
func checkVerbOutcomes(t *testing.T, l cannedServer, s fuzzedReply) {
	for _, verb := range []string{"acquire", "renew", "release"} {
		err := l.call(t, verb, s.plain)
		got := "unknown"
		var invalid *backend.InvalidError
		switch {
		case err == nil:
			got = "done"
		case errors.Is(err, backend.ErrHeld):
			got = "held"
		case errors.Is(err, backend.ErrLost):
			got = "lost"
		case errors.As(err, &invalid):
			got = "invalid"
		}
		if want := s.allowedOutcomes(verb); !slices.Contains(want, got) {
			t.Errorf("%s, plain: %v, after %q and %q: %s (%v), want one of %q", verb, s.plain, l.native, l.answer, got, err, want)
		}
	}
}

// call makes one call. It uses a new connection, since some replies make the client close it.
func (l cannedServer) call(t *testing.T, verb string, plain bool) error {
	client := goredis.NewClient(&goredis.Options{
		Dialer: l.dial, MaxRetries: -1, DialerRetries: 1, Protocol: 2, PoolSize: 1, ReadTimeout: time.Minute, ContextTimeoutEnabled: true,
	})
	defer client.Close()
	b, err := redis.New(client, &redis.Options{Plain: plain, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, b)
	// The first call finds out whether the server has native commands.
	_, _ = b.Acquire(t.Context(), backend.Lease{Key: "first", Owner: "owner", TTL: time.Second})
	of := backend.Lease{Key: verb, Owner: "owner", TTL: time.Second, Token: 1, Start: time.Now()}
	switch verb {
	case "renew":
		return b.Renew(t.Context(), of)
	case "release":
		return b.Release(t.Context(), of)
	}
	of.Token = 0
	got, err := b.Acquire(t.Context(), of)
	if fenced := got.Token >= 1 && got.Token <= backend.MaxToken; err == nil && fenced == plain {
		t.Errorf("granted with token %d", got.Token)
	}
	return err
}
