package interrupt

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"sync"
	"time"

	goredisv8 "github.com/go-redis/redis/v8"
	redigo "github.com/gomodule/redigo/redis"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/adapters/cronlock"
	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/adapters/gooselock"
	"github.com/distmutex/distmutex/adapters/migratelock"
	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	redsyncredis "github.com/distmutex/distmutex/adapters/redsync/redis"
	poolv9 "github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	poolv8 "github.com/distmutex/distmutex/adapters/redsync/redis/goredisv8"
	poolredigo "github.com/distmutex/distmutex/adapters/redsync/redis/redigo"
	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// The stores of the adapters' rows. Those that talk to Redis themselves contend with a session there.
var (
	onSession    = []string{"redis-resending"}
	onOne        = []string{"plain", "plain-resending"}
	onOneOrThree = []string{"plain", "plain-resending", "quorum", "quorum-resending"}
)

// adapterRows have the calls that follow another library, or package sync. They are for the search alone.
var adapterRows = []row{
	{name: "Locker", lock: single, only: onSession, program: func(r *run) {
		l := mutex.Locker(context.Background(), r.s.Mutex(key))
		r.guarded(noError(l.Lock), noError(l.Unlock))
		r.syncTry(l.TryLock, l.Unlock)
	}},
	{name: "RWLocker", lock: single, only: onSession, program: func(r *run) {
		l := mutex.RWLocker(context.Background(), r.s.RWMutex(key))
		r.guarded(noError(l.Lock), noError(l.Unlock))
		r.syncTry(l.TryLock, l.Unlock)
	}},
	{name: "RWLocker-reader", lock: readByProgram, only: onSession, program: func(r *run) {
		l := mutex.RWLocker(context.Background(), r.s.RWMutex(key))
		r.guarded(noError(l.RLock), noError(l.RUnlock))
		r.syncTry(l.TryRLock, l.RUnlock)
	}},

	{name: "certmagic", lock: single, only: onSession, program: func(r *run) {
		l := certmagiclock.New(r.s)
		unlock := func() error { return errors.Join(l.RenewLockLease(r.ctx, key, ttl), l.Unlock(r.ctx, key)) }
		r.guarded(func() error { return l.Lock(r.ctx, key) }, unlock)
		r.guarded(func() error { return errorUnless(l.TryLock(r.ctx, key)) }, unlock)
	}},
	{name: "cron", lock: single, only: onSession, program: func(r *run) {
		wrap := cronlock.Wrapper[cronlock.Job](r.ctx, r.s.Mutex(key), nil)
		r.call("Run", foreign, noError(wrap(cronJob(r.workBriefly)).Run))
	}},
	{name: "gocron", lock: single, only: onSession, program: func(r *run) {
		var held gocronlock.Lock
		l := gocronlock.NewLocker[gocronlock.Lock](r.s)
		r.guarded(func() (err error) { held, err = l.Lock(r.ctx, key); return err }, func() error { return held.Unlock(r.ctx) })
	}},
	{name: "gocron-elector", lock: single, only: onSession, program: func(r *run) {
		e := gocronlock.NewElector(r.s.Mutex(key))
		r.guarded(func() error { return e.IsLeader(r.ctx) }, func() error { return r.s.Close(context.Background()) })
	}},
	{name: "goose", lock: single, only: onSession, program: func(r *run) {
		l := gooselock.New(r.s.Mutex(key))
		r.guarded(func() error { return l.Lock(r.ctx, nil) }, func() error { return l.Unlock(r.ctx, nil) })
		r.guarded(func() error { return l.SessionLock(r.ctx, nil) }, func() error { return l.SessionUnlock(r.ctx, nil) })
	}},
	{name: "migrate", lock: single, only: onSession, program: func(r *run) {
		d := migratelock.New[database](nil, r.s.Mutex(key), 0)
		r.guarded(d.Lock, d.Unlock)
	}},
	{name: "tusd", lock: single, only: onSession, program: func(r *run) {
		for _, l := range []*tusdlock.Locker[tusdlock.Lock]{
			//lint:ignore SA1019 released programs still call it
			tusdlock.New[tusdlock.Lock](r.s, errRefused),
			tusdlock.NewWithPrefix[tusdlock.Lock](r.s, "", errRefused),
		} {
			upload := must(l.NewLock(key))
			r.guarded(func() error { return upload.Lock(r.ctx, func() {}) }, upload.Unlock)
		}
	}},

	{name: "redsync.New", lock: single, only: onOneOrThree, program: func(r *run) { r.redsync(r.redsyncOnServers(viaV9)) }},
	{name: "redsync.New-v8", lock: single, only: []string{"plain-resending"}, program: func(r *run) { r.redsync(r.redsyncOnServers(viaV8)) }},
	{name: "redsync.New-redigo", lock: single, only: []string{"plain"}, program: func(r *run) { r.redsync(r.redsyncOnServers(viaRedigo)) }},
	{name: "redsync.New-own-values", lock: single, only: onOne, program: func(r *run) {
		r.redsync(r.redsyncOnServers(viaV9), redsync.WithGenValueFunc(func() (string, error) { return rand.Text(), nil }))
	}},
	{name: "redsync.New-try", lock: single, only: onOne, program: func(r *run) {
		m := r.redsyncOnServers(viaV9).NewMutex(key, redsync.WithExpiry(ttl))
		unlock := func() error { return errorUnless(m.Unlock()) }
		r.guarded(m.TryLock, unlock)
		r.guarded(func() error { return m.TryLockContext(r.ctx) }, unlock)
		r.guarded(m.Lock, func() error { return errors.Join(errorUnless(m.Valid()), errorUnless(m.Extend()), unlock()) })
	}},
	{name: "redsync.On", lock: single, only: onSession, program: func(r *run) { r.redsync(redsync.On(r.s)) }},
	{name: "redsync.Renewing", lock: single, only: onSession, program: func(r *run) { r.redsync(redsync.Renewing(r.s)) }},

	{name: "redislock.New", lock: single, only: onOne, program: func(r *run) { r.redislock(redislock.New(r.wire.underTest().redis(0))) }},
	{name: "redislock.New-multi", lock: group, only: onOne, program: func(r *run) { r.redislock(redislock.New(r.wire.underTest().redis(0))) }},
	{name: "redislock.New-functions", lock: single, only: onOne, program: func(r *run) {
		client := r.wire.underTest().redis(0)
		var l *redislock.Lock
		release := func() error { return l.Release(r.ctx) }
		r.guarded(func() (err error) { l, err = redislock.Obtain(r.ctx, client, key, ttl, nil); return err }, release)
		r.guarded(func() (err error) { l, err = redislock.ObtainMulti(r.ctx, client, []string{key}, ttl, nil); return err }, release)
	}},
	{name: "redislock.On", lock: single, only: onSession, program: func(r *run) { r.redislock(redislock.On(r.s)) }},
	{name: "redislock.On-multi", lock: group, only: onSession, program: func(r *run) { r.redislock(redislock.On(r.s)) }},
	{name: "redislock.Renewing", lock: single, only: onSession, program: func(r *run) { r.redislock(redislock.Renewing(r.s)) }},
}

var errRefused = errors.New("the call has returned false")

func errorUnless(ok bool, err error) error {
	if err == nil && !ok {
		return errRefused
	}
	return err
}

func noError(f func()) func() error { return func() error { f(); return nil } }

type cronJob func()

func (j cronJob) Run() { j() }

// database is a driver of golang-migrate. Locking does not call it.
type database interface {
	Open(url string) (database, error)
	Close() error
	Lock() error
	Unlock() error
	Run(migration io.Reader) error
	SetVersion(version int, dirty bool) error
	Version() (version int, dirty bool, err error)
	Drop() error
}

// guarded works between two calls that return no handle.
func (r *run) guarded(lock, unlock func() error) {
	if r.call("Lock", foreign, lock) == nil {
		r.workBriefly()
		r.call("Unlock", foreign, unlock)
	}
}

// workBriefly is the critical section of a caller that knows neither its token nor its validity.
func (r *run) workBriefly() {
	end := time.Now().Add(2 * shortWork)
	c := claimUntil(func() time.Time { return end }, map[string]backend.Token{key: 0})
	c.shared = r.row.lock.reader == theProgram
	r.work(context.Background(), r.enter("the program", c), shortWork)
}

func (r *run) syncTry(try func() bool, unlock func()) {
	r.guarded(func() error { return errorUnless(try(), nil) }, noError(unlock))
}

// redsyncOnServers returns a Redsync with a pool for each server of the store.
func (r *run) redsyncOnServers(pool func(*host, int) redsyncredis.Pool) *redsync.Redsync {
	h := r.wire.underTest()
	var pools []redsyncredis.Pool
	for _, i := range r.sc.store.layout.redis[0] {
		pools = append(pools, pool(h, i))
	}
	return redsync.New(pools...)
}

func viaV9(h *host, server int) redsyncredis.Pool { return poolv9.NewPool(h.redis(server)) }

func viaV8(h *host, server int) redsyncredis.Pool {
	c := goredisv8.NewClient(&goredisv8.Options{Addr: addressOf(server), Dialer: h.dialer(server), ReadTimeout: clientTimeout})
	h.own(c)
	return poolv8.NewPool(c)
}

func viaRedigo(h *host, server int) redsyncredis.Pool {
	dial := h.dialer(server)
	p := &redigo.Pool{Dial: func() (redigo.Conn, error) {
		conn := must(dial(context.Background(), "", ""))
		return redigo.NewConn(conn, clientTimeout, clientTimeout), nil
	}}
	h.own(p)
	return poolredigo.NewPool(p)
}

// redsync locks, works, extends the lock, works again and unlocks.
func (r *run) redsync(rs *redsync.Redsync, options ...redsync.Option) {
	options = append(options, redsync.WithExpiry(ttl), redsync.WithRetryDelay(3*shortWork), redsync.WithTries(10))
	m := rs.NewMutex(key, options...)
	if r.call("Lock", foreign, func() error { return m.LockContext(r.ctx) }) != nil {
		return
	}
	term := newTerm(m.Until())
	c := r.enter("the program", claimUntil(term.end, map[string]backend.Token{key: m.FencingToken()}))
	time.Sleep(shortWork / 2)
	if r.call("Extend", foreign, func() error { return errorUnless(m.ExtendContext(r.ctx)) }) == nil {
		term.set(m.Until())
	}
	r.call("Valid", foreign, func() error { return errorUnless(m.ValidContext(r.ctx)) })
	r.work(r.ctx, c, shortWork/2)
	r.call("Unlock", foreign, func() error { return errorUnless(m.UnlockContext(r.ctx)) })
}

// redislock obtains the row's keys, works, refreshes them for a longer term, works again and releases them.
func (r *run) redislock(client *redislock.Client) {
	const first = ttl * 3 / 4
	keys := r.row.lock.keys
	o := &redislock.Options{RetryStrategy: redislock.LimitRetry(redislock.LinearBackoff(3*shortWork), 10)}
	term := newTerm(time.Now().Add(first))
	var l *redislock.Lock
	err := r.call("Obtain", foreign, func() (err error) {
		if len(keys) == 1 {
			l, err = client.Obtain(r.ctx, key, first, o)
		} else {
			l, err = client.ObtainMulti(r.ctx, keys, first, o)
		}
		return err
	})
	if err != nil {
		return
	}
	tokens := map[string]backend.Token{}
	for _, key := range keys {
		tokens[key] = l.FencingToken(key)
	}
	believes := claimUntil(term.end, tokens)
	believes.renewed = tokens[keys[0]] != 0 // only a session gives tokens
	c := r.enter("the program", believes)
	time.Sleep(shortWork / 2)
	asked := time.Now()
	if r.call("Refresh", foreign, func() error { return l.Refresh(r.ctx, ttl, nil) }) == nil {
		term.set(asked.Add(ttl))
	}
	r.call("TTL", foreign, func() error { _, err := l.TTL(r.ctx); return err })
	r.work(r.ctx, c, shortWork/2)
	r.call("Unlock", foreign, func() error { return l.Release(r.ctx) })
}

// A term is the end of a lock as its caller knows it. The checks read it from other goroutines.
type term struct {
	mu    sync.Mutex
	until time.Time
}

func newTerm(until time.Time) *term { return &term{until: until} }

func (t *term) set(until time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.until = until
}

func (t *term) end() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.until
}
