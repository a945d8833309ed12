package main

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"

	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// resource is what the locks protect: a counter for each key, which holders read and write. It is
// linearizable, refuses stale tokens if the lock has tokens, and detects a write between another
// holder's read and write.
type resource struct {
	ln  net.Listener
	log *history.Log
	wg  sync.WaitGroup

	mu         sync.Mutex
	rows       map[string]*row
	seenHolds  map[string]bool // the IDs of the holds that have accessed the resource
	holdCounts map[string]int  // each worker's number of holds of contended keys
	counts     accessCounts
}

// row is the counter of one key.
type row struct {
	version    int
	token      int64  // the largest token seen
	owner      string // the ID of the hold that has that token
	lastHoldAt int64  // when the newest hold first accessed the row, in the machine's nanoseconds
}

// accessCounts holds the resource's statistics.
type accessCounts struct {
	Holds  int // holds that read at least once
	Reads  int
	Writes int
	Stale  int // accesses refused because of a stale token
	Lost   int // lost updates: writes that replaced a version the writer had not read
	Mixed  int // accesses by two holds with one token
}

func newResource(log *history.Log) (*resource, error) {
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &resource{ln: ln, log: log, rows: make(map[string]*row), seenHolds: make(map[string]bool), holdCounts: make(map[string]int)}
	r.wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return // the listener is closed
			}
			r.wg.Go(func() { r.serve(c) })
		}
	})
	return r, nil
}

func (r *resource) addr() string { return r.ln.Addr().String() }

// close waits until the clients have disconnected.
func (r *resource) close() {
	r.ln.Close()
	r.wg.Wait()
}

// serve answers requests. Each is a line with "read" or "write", the key, the hold's ID, the token,
// and the version that the holder has read.
func (r *resource) serve(c net.Conn) {
	defer c.Close()
	in := bufio.NewScanner(c)
	for in.Scan() {
		var verb, key, hold string
		var token int64
		var base int
		if _, err := fmt.Sscan(in.Text(), &verb, &key, &hold, &token, &base); err != nil {
			return
		}
		if _, err := io.WriteString(c, r.access(verb, key, hold, token, base)+"\n"); err != nil {
			return
		}
	}
}

// access performs one read or write atomically. It returns the key's version, or "stale" if the
// token is too old.
func (r *resource) access(verb, key, hold string, token int64, base int) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.rows[key]
	if w == nil {
		w = new(row)
		r.rows[key] = w
	}
	if token != 0 && token < w.token {
		r.counts.Stale++
		r.log.Add("stale", hold, key, verb, token, w.token)
		return "stale"
	}
	if token != 0 && token == w.token && hold != w.owner {
		r.counts.Mixed++
		r.log.Add("mixed", hold, key, verb, token, w.owner)
	}
	w.token, w.owner = max(w.token, token), hold
	if !r.seenHolds[hold] {
		r.seenHolds[hold] = true
		r.counts.Holds++
		w.lastHoldAt = r.log.Now()
		if !strings.HasPrefix(key, uncontendedPrefix) {
			r.holdCounts[hold[:strings.LastIndexByte(hold, '.')]]++
		}
	}
	if verb == "read" {
		r.counts.Reads++
	} else {
		r.counts.Writes++
		if base != w.version {
			r.counts.Lost++
			r.log.Add("lost", hold, key, base, w.version)
		}
		w.version++
	}
	r.log.Add(verb, hold, key, token, w.version)
	return fmt.Sprint(w.version)
}

// count returns the counts so far.
func (r *resource) count() accessCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}

// lastHoldTimes returns when each key last had a new hold.
func (r *resource) lastHoldTimes() map[string]int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := make(map[string]int64)
	for key, w := range r.rows {
		at[key] = w.lastHoldAt
	}
	return at
}

// holdsByWorker returns how many holds each worker has had.
func (r *resource) holdsByWorker() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.holdCounts)
}

// holdCountOfClient returns how many holds a client has had, in all its incarnations.
func (r *resource) holdCountOfClient(client int) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	prefix := fmt.Sprintf("c%d.", client)
	for worker, turns := range r.holdCounts {
		if strings.HasPrefix(worker, prefix) {
			n += turns
		}
	}
	return n
}

// resourceConn is a client's connection to the resource.
type resourceConn struct {
	c  net.Conn
	in *bufio.Reader
}

func dialResource(addr string) (*resourceConn, error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	return &resourceConn{c, bufio.NewReader(c)}, nil
}

// do sends a read or a write to the resource. ok is false if the resource refused the token as
// stale, or if the request failed.
func (a *resourceConn) do(verb, key, hold string, token int64, base int) (version int, ok bool, err error) {
	if _, err := fmt.Fprintln(a.c, verb, key, hold, token, base); err != nil {
		return 0, false, err
	}
	line, err := a.in.ReadString('\n')
	if err != nil || line == "stale\n" {
		return 0, false, err
	}
	_, err = fmt.Sscan(line, &version)
	return version, true, err
}
