package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
)

// obtain locks keys for an hour, as another process.
func obtain(what string, o *redislock.Options, keys ...string) *redislock.Lock {
	l, err := newRedislock().ObtainMulti(ctx, keys, time.Hour, o)
	say(what, l != nil, describe(err))
	return l
}

func lasts(l *redislock.Lock) string {
	left, err := l.TTL(ctx)
	return fmt.Sprint(left > 0, left == 0, describe(err))
}

type strategyFunc func() time.Duration

func (f strategyFunc) NextBackoff() time.Duration { return f() }

func retrying(s redislock.RetryStrategy) *redislock.Options {
	return &redislock.Options{RetryStrategy: s}
}

func redislockCycle() {
	l := obtain("obtain", &redislock.Options{Metadata: "host-1"}, "b", "a")
	say("lock", l.Key(), l.Keys(), len(l.Token()), l.Metadata(), lasts(l))
	none := obtain("one key is held", nil, "c", "a")
	say("nil", lasts(none), describe(none.Refresh(ctx, time.Hour, nil)), describe(none.Release(ctx)))
	_, err := l.Obtain(ctx, "c", time.Hour, nil)
	say("the other stayed free", describe(err))
	say("refresh", describe(l.Refresh(ctx, time.Hour, nil)))
	say("refresh for no time", describe(l.Refresh(ctx, 0, nil)), lasts(l))
	say("release", describe(l.Release(ctx)))
	next := obtain("next", nil, "a")
	say("after the release", lasts(l), describe(l.Refresh(ctx, time.Hour, nil)), describe(l.Release(ctx)), lasts(next))
}

func redislockTries() {
	for _, s := range []redislock.RetryStrategy{
		redislock.NoRetry(), redislock.LinearBackoff(time.Second), redislock.ExponentialBackoff(0, 0),
		redislock.ExponentialBackoff(10*time.Millisecond, time.Second), redislock.ExponentialBackoff(time.Minute, time.Second),
		redislock.LimitRetry(redislock.ExponentialBackoff(0, 0), 3), redislock.LimitRetry(redislock.LinearBackoff(1), -1),
	} {
		var pauses []time.Duration
		for range 30 {
			pauses = append(pauses, s.NextBackoff())
		}
		say("pauses", pauses)
	}

	holder := obtain("obtain", nil, "k")
	calls := 0
	obtain("limited", retrying(strategyFunc(func() time.Duration {
		calls++
		return time.Duration(4-calls) * time.Millisecond
	})), "k")
	say("calls", calls)

	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	_, err := newRedislock().Obtain(waiting, "k", time.Hour, retrying(strategyFunc(func() time.Duration {
		cancel()
		return time.Hour
	})))
	say("cancelled in a pause", describe(err))
	_, err = holder.Obtain(ctx, "k", 2*time.Second, retrying(redislock.LinearBackoff(time.Hour)))
	say("the TTL ends the wait", describe(err))
	obtain("released in a pause", retrying(strategyFunc(func() time.Duration {
		_ = holder.Release(ctx)
		return 10 * time.Millisecond
	})), "k")
}

func redislockExpiry() {
	patient, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	first, err := newRedislock().Obtain(patient, "k", 5*time.Millisecond, nil)
	say("obtain", describe(err))
	second := obtain("left to expire", retrying(redislock.LinearBackoff(10*time.Millisecond)), "k")
	say("too late", lasts(first), describe(first.Refresh(ctx, time.Hour, nil)), describe(first.Release(ctx)))
	say("shorten", describe(second.Refresh(patient, 5*time.Millisecond, nil)))
	obtain("left to expire", retrying(redislock.LinearBackoff(10*time.Millisecond)), "k")
}

func redislockValues() {
	first := obtain("obtain", &redislock.Options{Token: "job-17", Metadata: "/first"}, "a", "b")
	say("stored", first.Token(), stored("a", "job-17/first"), stored("b", "job-17/first"))
	obtain("another token", &redislock.Options{Token: "job-18"}, "a")
	obtain("its own key and a free one", &redislock.Options{Token: "job-17"}, "a", "c")
	second := obtain("take over", &redislock.Options{Token: "job-17", Metadata: "/second"}, "a")
	say("the first has ended", lasts(first), describe(first.Release(ctx)), stored("b", "job-17/first"))
	say("refresh", describe(second.Refresh(ctx, 5*time.Hour, nil)), stored("a", "job-17/second"))
	say("release", describe(second.Release(ctx)), stored("a", ""))

	both := obtain("obtain", nil, "c", "d", "c")
	clients[0].Expire(ctx, "c", 9*time.Hour)
	left, err := both.TTL(ctx)
	say("the shortest TTL", left.Round(time.Hour), describe(err), stored("d", both.Token()))
}

func redislockInput() {
	for _, key := range []string{"", "a\x00b", strings.Repeat("long", 1000)} {
		l := obtain("key", nil, key)
		say("stored", stored(key, l.Token()), describe(l.Release(ctx)))
	}
	patient, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, ttl := range []time.Duration{-time.Second, 0, time.Microsecond, time.Hour + 1, 1000 * 24 * time.Hour} {
		_, err := redislock.Obtain(patient, clients[0], ttl.String(), ttl, nil)
		say("ttl", ttl, describe(err), clients[0].PTTL(ctx, ttl.String()).Val().Round(time.Hour))
	}
	_, err := redislock.Obtain(ctx, clients[0], "k", 0, nil)
	say("no TTL and no deadline", describe(err))
	_, err = redislock.Obtain(cancelled(), clients[0], "k", time.Hour, nil)
	say("cancelled", describe(err))
	_, err = redislock.ObtainMulti(ctx, clients[0], nil, time.Hour, nil)
	say("no keys", err != nil)
}

// flaky is a program's own client, whose next calls fail.
type flaky struct {
	redis.Scripter
	failures int
}

func (f *flaky) EvalSha(ctx context.Context, hash string, keys []string, args ...any) *redis.Cmd {
	if f.failures > 0 {
		f.failures--
		return redis.NewCmdResult(nil, errOwn)
	}
	return f.Scripter.EvalSha(ctx, hash, keys, args...)
}

func redislockFailures() {
	client := &flaky{Scripter: clients[0], failures: 1}
	twice := func() *redislock.Options { return retrying(redislock.LimitRetry(redislock.LinearBackoff(1), 2)) }
	_, err := redislock.Obtain(ctx, client, "k", time.Hour, twice())
	say("obtain gives up", describe(err))
	l, err := redislock.Obtain(ctx, client, "k", time.Hour, nil)
	say("obtain", describe(err))
	for n := range 4 {
		client.failures = n
		say("refresh", n, describe(l.Refresh(ctx, time.Hour, twice())))
	}
	client.failures = 3
	say("cancelled refresh", describe(l.Refresh(cancelled(), time.Hour, retrying(redislock.LinearBackoff(time.Hour)))))
	say("failed", lasts(l), describe(l.Release(ctx)))
	say("release", describe(l.Release(ctx)))
}
