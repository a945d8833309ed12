package interrupt

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/alicebob/miniredis/v2"
	resp "github.com/alicebob/miniredis/v2/server"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distmutex/distmutex/backend"
)

// redisServer is a miniredis without a listener. It runs the real scripts.
type redisServer struct {
	*miniredis.Miniredis
	startedAt time.Time
}

func (w *wire) redisServer(i int) redisServer {
	return storageAt(w, i, func() redisServer {
		m := miniredis.NewMiniRedis()
		m.ClockTTL(true)
		_ = must(m.Dial()).Close() // the first Dial starts the server
		info := fmt.Sprintf("redis_version:8.4.0\r\nrun_id:%040d\r\nuptime_in_seconds:1000\r\nrole:master\r\n"+
			"master_replid:%040[1]d\r\nmaster_replid2:%040d\r\nsecond_repl_offset:-1\r\n", i+1, 0)
		commands := m.Server()
		commands.SetPreHook(func(c *resp.Peer, command string, args ...string) (served bool) {
			switch {
			case command == "INFO":
				c.WriteBulk(info)
			case command == "DELEX" && w.r.sc.store.redis7:
				c.WriteError("ERR unknown command 'DELEX'")
			default:
				return interpreter().serve(commands, c, command, args)
			}
			return true
		})
		return redisServer{m, time.Now()}
	})
}

// guardPrefix begins the keys of the guard.
const guardPrefix = "distmutex:1:tenures\x00{0}2:"

// listsKey is where a quorum's node records the lists of nodes.
const listsKey = "distmutex:1:lists\x00"

// declareNew gives server i the record of a server that has never lost a lock, so that the first lock
// does not wait.
func (s redisServer) declareNew(i int) {
	if key := guardPrefix + "record"; !s.Exists(key) {
		must(0, s.Set(key, fmt.Sprintf("%040d %040[1]d new 0 0 %d", i+1, maxTTL.Milliseconds())))
	}
}

func (s redisServer) snapshot() string {
	var b strings.Builder
	for _, key := range s.Keys() {
		// Any request may fill the guard's cache, and each registration prolongs the record of lists.
		if strings.Contains(key, ":checked:") || key == listsKey {
			continue
		}
		var ends time.Duration
		if left := s.TTL(key); left > 0 {
			ends = time.Since(s.startedAt) + left
		}
		switch kind := s.Type(key); kind {
		case "string":
			fmt.Fprintln(&b, key, int64(ends), must(s.Get(key)))
		case "zset":
			fmt.Fprintln(&b, key, int64(ends), must(s.SortedSet(key)))
		case "hash":
			for _, field := range must(s.HKeys(key)) {
				fmt.Fprintln(&b, key, int64(ends), field, s.HGet(key, field))
			}
		default:
			panic("a snapshot can't describe a " + kind)
		}
	}
	return b.String()
}

// redisKeys is an Inspector that reads a prefixed key's existence and TTL directly from the server,
// without using distmutex's scripts.
type redisKeys struct {
	server redisServer
	prefix string
}

func (k redisKeys) Inspect(_ context.Context, key string) (backend.Inspection, error) {
	return backend.Inspection{Held: k.server.Exists(k.prefix + key), Left: k.server.TTL(k.prefix + key)}, nil
}

// redis returns a go-redis client of server i. The client has the settings of redis.Open, but keeps
// go-redis's retries if store.resends is set.
func (h *host) redis(i int) *goredis.Client {
	o := &goredis.Options{
		Addr:            addressOf(i),
		Dialer:          h.dialer(i),
		ReadTimeout:     clientTimeout,
		MinRetryBackoff: 10 * time.Millisecond,
		MaxRetryBackoff: 10 * time.Millisecond,

		// The following options only reduce the cost of a run.
		DisableIdentity:          true,
		ReadBufferSize:           512,
		WriteBufferSize:          2048,
		PoolSize:                 10,
		PipelinePoolSize:         -1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
	if !h.r.sc.store.resends {
		o.MaxRetries = -1
		o.ContextTimeoutEnabled = true
	}
	c := goredis.NewClient(o)
	h.closeAtEnd(c)
	return c
}

// addressOf returns a dummy address that tells the servers apart. Clients reach them only through
// dialer.
func addressOf(server int) string { return fmt.Sprintf("127.0.0.%d:0", server+1) }

// dialer returns a function that connects the host to server i, in memory.
func (h *host) dialer(i int) func(ctx context.Context, network, address string) (net.Conn, error) {
	commands := h.redisServer(i).Server()
	return func(context.Context, string, string) (net.Conn, error) {
		client, end := net.Pipe()
		c := &connection{host: h, server: i, commands: commands, conn: end, replies: make(chan []byte, 64)}
		c.peer = resp.NewPeer(bufio.NewWriterSize(c, 256))
		requests := make(chan pipeline, 16)
		served := make(chan struct{})
		go c.readRequests(requests)
		go c.writeReplies(served)
		go func() {
			defer close(served)
			c.serve(requests)
		}()
		return client, nil
	}
}

// A connection is the server's end of a client's connection. It reads and writes in separate
// goroutines, so that a client's write never stays blocked on the unbuffered pipe. The client may
// hold a mutex while it writes, and time in a synctest bubble can't advance while a goroutine waits
// for a mutex.
type connection struct {
	host     *host
	server   int
	commands *resp.Server
	peer     *resp.Peer
	conn     net.Conn
	replies  chan []byte
	muted    bool // Write drops replies; guarded by peer's lock
}

// Write queues a reply or a pushed message of the server for the client. If the connection is
// muted, Write discards it.
func (c *connection) Write(b []byte) (int, error) {
	if !c.muted {
		c.replies <- bytes.Clone(b)
	}
	return len(b), nil
}

func (c *connection) mute(on bool) { c.peer.Block(func(*resp.Writer) { c.muted = on }) }

func (c *connection) writeReplies(served <-chan struct{}) {
	for {
		select {
		case b := <-c.replies:
			_, _ = c.conn.Write(b) // the client may have left
		case <-served:
			return
		}
	}
}

// readRequests reads the client's commands. Commands that arrive together form one request.
func (c *connection) readRequests(requests chan<- pipeline) {
	defer close(requests)
	in := bufio.NewReaderSize(c.conn, 2048)
	for {
		var p pipeline
		for len(p) == 0 || in.Buffered() > 0 {
			parsed, err := resp.ParseReply(in)
			if err != nil {
				return
			}
			var command []string
			for _, word := range parsed.([]any) {
				command = append(command, word.(string))
			}
			p = append(p, command)
		}
		requests <- p
	}
}

// serve carries out requests until the client closes the connection. All requests that follow a
// late request are lost.
func (c *connection) serve(requests <-chan pipeline) {
	lost := false
	for p := range requests {
		switch {
		case lost:
		case !p.concernsLocks(), p.registersList() && !c.host.r.isInCall():
			c.host.mu.Lock()
			c.execute(p, true)
			c.host.mu.Unlock()
		default:
			carryOut := func(answer bool) { c.execute(p, answer) }
			m := c.host.send(c.server, request{name: p.String(), execute: carryOut, unrepeatable: p.endsWatch()})
			lost = m.isLate()
			if m == brokenConnection {
				_ = c.conn.Close()
			}
		}
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	c.execute(pipeline{{"unsubscribe"}}, false)
}

func (c *connection) execute(p pipeline, answer bool) {
	c.mute(!answer)
	for _, command := range p {
		c.commands.Dispatch(c.peer, command)
	}
	c.peer.Flush()
}

// A pipeline is the commands of one request.
type pipeline [][]string

// keylessCommands are the commands that name no key.
var keylessCommands = []string{"hello", "client", "ping", "info", "time", "script", "command", "subscribe", "unsubscribe"}

// concernsLocks reports whether a request touches keys, and so is eligible for faults. An EVALSHA
// of a script that is not loaded yet does not count, since it occurs only in the first run of a
// process. Neither does the check that a holder sends twice a second, which changes no lock.
func (p pipeline) concernsLocks() bool {
	concerns := false
	for _, command := range p {
		name := strings.ToLower(command[0])
		if name == "evalsha" && !interpreter().knows(command[1]) {
			return false
		}
		keyless := strings.HasPrefix(name, "eval") && (command[2] == "0" || isGuardsProbe(command[1]))
		concerns = concerns || !keyless && !slices.Contains(keylessCommands, name)
	}
	return concerns
}

// registersList reports whether p registers a quorum's list of nodes. An idle quorum repeats that every
// few seconds, so only the registrations during a call are eligible for faults.
func (p pipeline) registersList() bool {
	return !slices.ContainsFunc(p, func(command []string) bool { return !slices.Contains(command, listsKey) })
}

// isGuardsProbe reports whether a script, given by its text or its hash, is the guard's check followed
// by a reading of the clock.
func isGuardsProbe(script string) bool {
	if text, isHash := interpreter().texts.Load(script); isHash {
		script = text.(string)
	}
	return strings.Contains(script, "local function script()\n-- Reads the clock")
}

// endsWatch reports whether p contains an EXEC. Such a pipeline can't be repeated: EXEC ends the
// WATCH, so the repetition would run without it.
func (p pipeline) endsWatch() bool {
	return slices.ContainsFunc(p, func(command []string) bool { return strings.EqualFold(command[0], "exec") })
}

// String returns the first words of each command.
func (p pipeline) String() string {
	var names []string
	for _, command := range p {
		words := slices.Clone(command[:min(len(command), 4)])
		if strings.EqualFold(words[0], "eval") {
			words[1] = "…"
		}
		for i, word := range words {
			words[i] = word[:min(len(word), 8)]
		}
		names = append(names, strings.Join(words, " "))
	}
	return strings.Join(names, "; ")
}
