package selftest_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/sleep"
)

// casMistake names the bug that is planted in a casStore. It is empty for a correct store.
type casMistake string

// casServer has the records of all clients.
type casServer struct {
	mu          sync.Mutex
	rows        map[string]cas.Entry
	halfWritten map[string]cas.Entry // what reads see of the records that are being written
	clockOffset time.Duration
	latency     time.Duration    // added to each request
	machine     *stallingMachine // nil if the machine never stalls
	started     time.Time
	clients     []*casStore

	pool   chan struct{} // a pool with one connection
	scanMu sync.RWMutex
}

// casStore is a fake cas.Store client with the optional interfaces and a latency of 1 ms.
type casStore struct {
	*casServer
	mistake casMistake

	// casServer.mu guards these.
	cache        map[string]cas.Entry
	unreadReply  *cas.Entry // the reply to a Get that was abandoned
	ephemeral    []string   // the keys whose records end with this client
	requestsHeld bool
	down         bool
	slow         time.Duration
}

func (s *casStore) withLock(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// endSession deletes the client's ephemeral records.
func (s *casStore) endSession() {
	s.withLock(func() {
		for _, key := range s.ephemeral {
			delete(s.rows, key)
		}
	})
}

// sameRequestKey marks the context for a batch's keys after the first, so they add no latency.
type sameRequestKey struct{}

// send simulates a request to the server. The function do is the server's part of it.
func (s *casStore) send(ctx context.Context, method string, do func()) error {
	if s.mistake == casMistake(method+" ignores its context") {
		ctx = context.Background()
	}
	if s.mistake == casMistake(method+" watches only its deadline") {
		var cancel func()
		ctx, cancel = deadlineOnly(ctx)
		defer cancel()
	}
	if s.machine != nil {
		s.machine.carryMessage()
		defer s.machine.carryMessage()
	}
	var held, down bool
	var slow time.Duration
	way := time.Millisecond
	if ctx.Value(sameRequestKey{}) == nil {
		way += s.latency
	}
	if s.mistake == "has 65,536 versions" { // be fast, so that the versions wrap during the case
		way = time.Microsecond
	}
	for held = true; held; {
		if !sleep.For(ctx, way) {
			return ctx.Err()
		}
		if s.withLock(func() { held, down, slow = s.requestsHeld, s.down, s.slow }); held {
			sleep.For(ctx, 20*time.Millisecond)
		}
	}
	switch {
	case down && s.mistake == casMistake(method+" marks no error"):
		return errors.New("no server")
	case down:
		return backend.Unavailable(errors.New("no server"))
	}
	s.withLock(do)
	sleep.For(ctx, slow)
	return ctx.Err()
}

func (s *casStore) storedName(key string) string {
	switch s.mistake {
	case "ignores the case of keys":
		return strings.ToLower(key)
	case "names records by CRC-32":
		return strconv.Itoa(int(crc32.ChecksumIEEE([]byte(key))))
	case "cuts keys":
		return key[:min(len(key), 255)]
	case "takes keys for UTF-8":
		return strings.ToValidUTF8(key, "?")
	}
	return key
}

func (s *casStore) entry(key string) cas.Entry {
	e := s.rows[s.storedName(key)]
	if half, ok := s.halfWritten[key]; ok {
		e = half
	}
	now := time.Now().Add(s.clockOffset)
	if s.mistake == "lets records expire" && now.Sub(s.started) > time.Hour {
		e = cas.Entry{}
	}
	if s.mistake == "drops records at 30 days" && now.Sub(s.started) > 30*24*time.Hour {
		e = cas.Entry{}
		delete(s.rows, key)
	}
	e.Earliest, e.Latest = now, now.Add(time.Microsecond)
	switch s.mistake {
	case "has a coarse clock":
		e.Earliest, e.Latest = now.Truncate(time.Second), now.Truncate(time.Second).Add(time.Second)
	case "has a very coarse clock":
		e.Earliest, e.Latest = now.Add(-2*time.Second), now.Add(2*time.Second)
	case "has no clock":
		e.Earliest, e.Latest = time.Time{}, time.Time{}
	case "forgets the tick of its clock":
		e.Earliest, e.Latest = now.Truncate(time.Second), now.Truncate(time.Second)
	case "forgets Latest":
		e.Latest = time.Time{}
	case "has a clock only with a record":
		if e.Version == "" {
			return cas.Entry{}
		}
	case "takes its own holders for foreign":
		if bytes.Contains(e.Data, []byte(`"owner"`)) {
			e.Foreign = &cas.Foreign{Holder: "somebody"}
		}
	}
	return e
}

func (s *casStore) Get(ctx context.Context, key string) (e cas.Entry, err error) {
	if s.mistake == "shares the answer of a Get" {
		return s.sharedGet(ctx, key)
	}
	before := time.Now()
	err = s.send(ctx, "Get", func() {
		e = s.entry(key)
		if old, ok := s.cache[key]; ok && s.mistake == "has a cache" {
			e.Data, e.Version = old.Data, old.Version
		}
		if own, ok := s.cache["written "+key]; ok && s.mistake == "caches its own writes" && e.Version != "" {
			e.Data, e.Version = own.Data, own.Version
		}
		if s.mistake == "has one buffer for each key" {
			e.Data = append(s.cache[key].Data[:0], e.Data...)
		}
		s.cache[key] = e
	})
	switch after := time.Now(); s.mistake {
	case "reuses a connection":
		s.withLock(func() {
			if err != nil {
				s.unreadReply = new(s.entry(key))
			} else if s.unreadReply != nil {
				e = *s.unreadReply
				s.unreadReply = nil
			}
		})
	case "fails without a record":
		if err == nil && e.Version == "" {
			err = errors.New("no rows")
		}
	case "reads the client's clock first":
		e.Earliest, e.Latest = before, before
	case "reads the client's clock last":
		e.Earliest, e.Latest = after, after
	case "reads the client's clock twice":
		e.Earliest, e.Latest = before, after
	}
	return e, err
}

// sharedGet is a buggy Get that reuses the possibly stale result of another Get in flight.
func (s *casStore) sharedGet(ctx context.Context, key string) (e cas.Entry, err error) {
	var shared bool
	if s.withLock(func() { e, shared = s.cache[key] }); shared {
		return e, nil
	}
	err = s.send(ctx, "Get", func() {
		e = s.entry(key)
		s.cache[key] = e
	})
	time.Sleep(time.Millisecond)
	s.withLock(func() { delete(s.cache, key) })
	return e, err
}

func (s *casStore) Swap(ctx context.Context, key, version string, data []byte) (next string, _ error) {
	switch s.mistake {
	case "cuts records":
		data = data[:min(len(data), cas.MaxRecord-1)]
	case "has three bytes for a character":
		data = bytes.ReplaceAll(data, []byte("\U0001F512"), []byte("?"))
	case "holds its connection during Scan":
		s.pool <- struct{}{}
		<-s.pool
	case "holds a mutex during Scan":
		s.scanMu.Lock()
		defer s.scanMu.Unlock()
	}
	var full bool
	if s.withLock(func() { full = s.mistake == "has room for 20 records" && len(s.rows) >= 20 }); full && version == "" {
		return "", backend.ErrFull
	}
	key = s.storedName(key)
	matches := func() bool {
		present := s.rows[key].Version
		return present == version || s.mistake == "overwrites on creation" && version == "" ||
			s.mistake == "replaces any version" && version != "" || s.mistake == "creates on replacement" && present == ""
	}
	var matched bool
	if s.mistake == "compares before it writes" {
		s.withLock(func() { matched = matches() })
	}
	write := func() {
		if matched || matches() {
			next = rand.Text()
			if n, _ := strconv.Atoi(version); s.mistake == "counts versions from one" {
				next = strconv.Itoa(n + 1)
			}
			if old := s.rows[key].Data; s.mistake == "keeps the end of a longer record" && len(old) > len(data) {
				data = slices.Concat(data, old[len(data):])
			}
			if n, _ := strconv.Atoi(version); s.mistake == "has 4096 versions" {
				next = strconv.Itoa(n%4096 + 1)
			}
			if n, _ := strconv.Atoi(version); s.mistake == "has 65,536 versions" {
				next = strconv.Itoa(int(uint16(n + 1)))
			}
			s.rows[key] = cas.Entry{Data: data, Version: next}
			if s.mistake == "caches its own writes" {
				s.cache["written "+key] = s.rows[key]
			}
			if s.mistake == "has ephemeral records" && version == "" {
				s.ephemeral = append(s.ephemeral, key)
			}
		}
	}
	defer s.beginWrite(key, version, data)()
	if s.mistake == "holds a mutex during Scan" { // skip send: its sleep under a mutex would hang
		s.withLock(write)
	} else if err := s.send(ctx, "Swap", write); err != nil {
		return "", err
	}
	switch {
	case next == "" && version == "" && s.mistake == "returns the database's error for a duplicate":
		return "", errors.New("duplicate key")
	case next == "":
		return "", cas.ErrConflict
	case s.mistake == "returns the old version" && version != "":
		return version, nil
	case s.mistake == "reads the version after the write", s.mistake == "reads the version after a creation" && version == "":
		time.Sleep(2 * time.Millisecond) // long enough for another client to read and write
		e, err := s.Get(ctx, key)
		return e.Version, err
	}
	return next, nil
}

// beginWrite simulates the first half of a non-atomic Swap, if that is the store's planted bug.
// Other clients see the half-written record until Swap calls end.
func (s *casStore) beginWrite(key, version string, data []byte) (end func()) {
	var old, halfway cas.Entry
	s.withLock(func() { old = s.rows[key] })
	switch matches := old.Version == version; {
	case s.mistake == "empties a record before it writes" && matches:
	case s.mistake == "writes the version before the data" && matches:
		halfway = cas.Entry{Data: old.Data, Version: rand.Text()}
	case s.mistake == "writes before it compares" && !matches:
		halfway = cas.Entry{Data: data, Version: old.Version}
	case s.mistake == "rewrites one file of all keys" && matches:
		var file map[string]cas.Entry
		s.withLock(func() { file = maps.Clone(s.rows) })
		return func() {
			s.withLock(func() {
				file[key] = s.rows[key]
				s.rows = file
			})
		}
	default:
		return func() {}
	}
	s.withLock(func() { s.halfWritten[key] = halfway })
	return func() { s.withLock(func() { delete(s.halfWritten, key) }) }
}

func (s *casStore) SwapEntry(ctx context.Context, key string, old cas.Entry, parts [][]byte) (cas.Entry, error) {
	var written cas.Entry
	err := s.send(ctx, "SwapEntry", func() {
		e := s.entry(key)
		now := min(max(time.Now().UnixMicro(), e.Earliest.UnixMicro()), e.Latest.UnixMicro())
		for m, differs := range map[casMistake]bool{
			"SwapEntry ignores the version": e.Version != old.Version,
			"SwapEntry ignores the data":    !bytes.Equal(e.Data, old.Data),
			"SwapEntry ignores Earliest":    now < old.Earliest.UnixMicro(),
			"SwapEntry ignores Latest":      e.Latest.After(old.Latest),
		} {
			if differs && s.mistake != m || s.mistake == "SwapEntry creates nothing" && old.Version == "" {
				return
			}
		}
		switch s.mistake {
		case "SwapEntry writes Earliest":
			now = old.Earliest.UnixMicro()
		case "SwapEntry writes Latest":
			now = old.Latest.UnixMicro()
		}
		written = cas.Entry{Data: bytes.Join(parts, strconv.AppendInt(nil, now, 10)), Version: rand.Text()}
		s.rows[s.storedName(key)] = written
	})
	if err == nil && written.Version == "" {
		err = cas.ErrConflict
	}
	return written, err
}

// remove deletes a record, and reports whether its version matched and whether it existed.
func (s *casStore) remove(ctx context.Context, method, key, version string) (matched, found bool, err error) {
	if s.mistake == casMistake(method+" compares before it removes") {
		s.withLock(func() { matched = s.rows[key].Version == version })
		time.Sleep(time.Millisecond)
	}
	err = s.send(ctx, method, func() {
		var e cas.Entry
		e, found = s.rows[key]
		matched = matched || e.Version == version || s.mistake == casMistake(method+" ignores the version")
		if matched && s.mistake != casMistake(method+" removes nothing") {
			delete(s.rows, key)
		}
	})
	return matched, found, err
}

func (s *casStore) Delete(ctx context.Context, key, version string) error {
	matched, found, err := s.remove(ctx, "Delete", key, version)
	switch {
	case err == nil && !found && s.mistake == "Delete fails without a record":
		return errors.New("not found")
	case err == nil && found && !matched && s.mistake != "Delete reports no conflict":
		return cas.ErrConflict
	}
	return err
}

func (s *casStore) DeleteBatch(ctx context.Context, versions map[string]string) (deleted int, _ error) {
	if len(versions) > 1000 && s.mistake == "takes only 1000 keys" {
		return 0, errors.New("too many parameters")
	}
	rest := context.WithValue(ctx, sameRequestKey{}, true)
	for key, version := range versions {
		matched, found, err := s.remove(ctx, "DeleteBatch", key, version)
		ctx = rest
		if err != nil {
			return deleted, err
		}
		if matched && found || !found && s.mistake == "counts missing records" {
			deleted++
		}
	}
	return deleted, nil
}

func (s *casStore) read(ctx context.Context, method, prefix string) (found map[string]cas.Entry, err error) {
	found = make(map[string]cas.Entry)
	err = s.send(ctx, method, func() {
		for key := range s.rows {
			matches, e := strings.HasPrefix(key, prefix), s.entry(key)
			switch s.mistake {
			case casMistake(method + " takes the prefix for a pattern"):
				matches = strings.HasPrefix(key, strings.TrimSuffix(prefix, "%"))
			case casMistake(method + " ends the range with 0xff"):
				matches = key >= prefix && key < prefix+"\xff"
			case casMistake(method + " has no clock"):
				e.Earliest, e.Latest = time.Time{}, time.Time{}
			case casMistake(method + " has no version"):
				e.Version = ""
			}
			if matches {
				found[key] = e
			}
		}
	})
	return found, err
}

func (s *casStore) Scan(ctx context.Context, prefix string, visit func(string, cas.Entry) error) error {
	if s.mistake != "Scan has no time limit" {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
	}
	found, err := s.read(ctx, "Scan", prefix)
	switch s.mistake {
	case "holds its connection during Scan":
		s.pool <- struct{}{}
		defer func() { <-s.pool }()
	case "holds a mutex during Scan":
		s.scanMu.RLock()
		defer s.scanMu.RUnlock()
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for i, key := range slices.Sorted(maps.Keys(found)) {
		switch {
		case err != nil && s.mistake == "Scan hides the error of visit":
			return nil
		case err != nil && s.mistake != "Scan goes on after an error", i == 1000 && s.mistake == "Scan reads one page":
			return err
		case s.mistake == "Scan visits in parallel":
			wg.Go(func() { _ = visit(key, found[key]) })
		default:
			err = visit(key, found[key])
		}
	}
	return err
}

func (s *casStore) Watch(ctx context.Context, key, version, waiter string) error {
	switch s.mistake {
	case "Watch ignores its context":
		ctx = context.Background()
	case "Watch always fails":
		return errors.New("no listener")
	}
	for sleep.For(ctx, 5*time.Millisecond) {
		var e cas.Entry
		if s.withLock(func() { e = s.rows[key] }); e.Version != version && cas.Turn(e.Data) == waiter && s.mistake != "Watch wakes nobody" {
			return nil
		}
	}
	return ctx.Err()
}

// casPager is a casStore that is also a Pager.
type casPager struct{ *casStore }

func (s casPager) Page(ctx context.Context, q cas.PageQuery) (cas.Page, error) {
	const size = 400
	found, err := s.read(ctx, "Page", q.Prefix)
	maps.DeleteFunc(found, func(_ string, e cas.Entry) bool {
		return q.Owned && (!bytes.Contains(e.Data, []byte(`"owner"`)) || s.mistake == "Page filters too much")
	})
	keys := slices.Sorted(maps.Keys(found))
	cursor := strings.TrimSpace(q.Cursor)
	from, _ := slices.BinarySearch(keys, cursor)
	offset, _ := strconv.Atoi(cursor)
	if s.mistake == "Page counts an offset" {
		from = min(offset, len(keys))
	}
	page := cas.Page{Entries: make(map[string]cas.Entry)}
	for _, key := range keys[from:] {
		if len(page.Entries) == size {
			page.Next = key
			break
		}
		page.Entries[key] = found[key]
	}
	s.withLock(func() {
		if _, mine := s.cache[cursor]; cursor != "" && !mine && s.mistake == "Page has cursors of one client" {
			err = errors.New("unknown cursor")
		}
		s.cache[page.Next] = cas.Entry{}
	})
	switch {
	case page.Next == "":
	case s.mistake == "Page counts an offset":
		page.Next = strconv.Itoa(offset + size)
	case s.mistake == "Page has long cursors":
		page.Next += strings.Repeat(" ", cas.MaxCursor)
	}
	return page, err
}

// casHarness returns a harness for cas backends, each behind a layer, whose store has the bug m.
func casHarness(m casMistake) suite.Harness {
	open := func(t testing.TB, server *casServer) backend.Backend {
		s := &casStore{casServer: server, mistake: m, cache: make(map[string]cas.Entry)}
		s.withLock(func() { server.clients = append(server.clients, s) })
		var store cas.Store = casPager{s}
		if strings.Contains(string(m), "Scan") {
			store = s
		}
		o := new(cas.Options)
		if m == "has a Check that fails" {
			o.Check = func(context.Context) error { return errors.New("forbidden") }
		}
		b, err := cas.New(store, o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.endSession)
		t.Cleanup(func() { _ = b.Close(context.Background()) })
		return casLayer{b, s}
	}
	of := func(b backend.Backend) *casStore { return b.(casLayer).store }
	during := func(set func(s *casStore, on bool)) func(testing.TB, backend.Backend) func() {
		return func(_ testing.TB, b backend.Backend) func() {
			s := of(b)
			s.withLock(func() { set(s, true) })
			return func() { s.withLock(func() { set(s, false) }) }
		}
	}
	return suite.Harness{
		Around: synctest.Test, Wakes: true,
		New: func(t testing.TB) backend.Backend {
			return open(t, &casServer{started: time.Now(), rows: make(map[string]cas.Entry), halfWritten: make(map[string]cas.Entry), pool: make(chan struct{}, 1)})
		},
		Peer: func(t testing.TB, b backend.Backend) backend.Backend { return open(t, of(b).casServer) },
		Faults: suite.Faults{
			Hold:       during(func(s *casStore, on bool) { s.requestsHeld = on }),
			Disconnect: during(func(s *casStore, on bool) { s.down = on }),
			Pause: during(func(s *casStore, on bool) {
				for _, c := range s.clients {
					c.requestsHeld = on
				}
			}),
			Slow: func(_ testing.TB, b backend.Backend, by time.Duration) func() {
				s := of(b)
				s.withLock(func() { s.slow = by })
				return func() { s.withLock(func() { s.slow = 0 }) }
			},
			MoveClock: func(_ testing.TB, b backend.Backend, by time.Duration) {
				s := of(b)
				s.withLock(func() { s.clockOffset += by })
			},
		},
	}
}

// casLayer hides the methods of the backend below it.
type casLayer struct {
	backend.Backend
	store *casStore
}

func (l casLayer) Unwrap() backend.Backend { return l.Backend }
