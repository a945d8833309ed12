package redis_test

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// frontEnd closes a connection at HELLO, and gives all other commands the same reply.
type frontEnd struct {
	reply    string // empty: it closes the connection instead
	restarts bool   // each HELLO meets a restart, which ends the other connections too
	runs     atomic.Int64
}

func (f *frontEnd) listen(t *testing.T) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go f.serve(c)
		}
	}()
	return l.Addr().String()
}

func (f *frontEnd) serve(c net.Conn) {
	defer c.Close()
	run := f.runs.Load()
	command := make([]byte, 4096)
	for f.reply != "" {
		n, err := c.Read(command)
		if err != nil || f.restarts && f.runs.Load() != run {
			return
		}
		if bytes.Contains(bytes.ToUpper(command[:n]), []byte("HELLO")) {
			f.runs.Add(1)
			return
		}
		io.WriteString(c, f.reply+"\r\n")
	}
}

func TestProxyWithoutHelloIsNoOutage(t *testing.T) {
	for name, test := range map[string]struct {
		front  *frontEnd
		outage bool
	}{
		"a proxy":                     {&frontEnd{reply: ":-2"}, false},
		"a proxy with a password":     {&frontEnd{reply: "-NOAUTH Authentication required"}, false},
		"a proxy without a server":    {&frontEnd{reply: "-ERR Connection refused"}, true},
		"a balancer without a server": {&frontEnd{}, true},
		"a restart":                   {&frontEnd{reply: ":-2", restarts: true}, true},
	} {
		t.Run(name, func(t *testing.T) {
			addr := test.front.listen(t)
			namesHello := func(err error) bool { return err != nil && strings.Contains(err.Error(), "HELLO") }
			opened, err := redis.Open(t.Context(), &redis.Options{Logger: slog.New(slog.DiscardHandler)}, "redis://"+addr+"?dial_timeout=1m&read_timeout=1m")
			if err == nil {
				defer opened.Close(t.Context())
			}
			if (err == nil) != test.outage || namesHello(err) == test.outage {
				t.Errorf("Open: got %v; an outage: %v", err, test.outage)
			}

			own := goredis.NewClient(&goredis.Options{Addr: addr, MaxRetries: -1, DialTimeout: time.Minute, ReadTimeout: time.Minute})
			t.Cleanup(func() { own.Close() })
			_, err = silent(t, own, redis.Options{}).Acquire(t.Context(), lease("k", time.Second))
			if errors.Is(err, backend.ErrUnavailable) != test.outage || namesHello(err) == test.outage {
				t.Errorf("Acquire: got %v; an outage: %v", err, test.outage)
			}
		})
	}
}
