package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
)

// obtainAndPrint locks keys for an hour, as another process.
func obtainAndPrint(what string, o *redislock.Options, keys ...string) *redislock.Lock {
	l, err := newRedislock().ObtainMulti(ctx, keys, time.Hour, o)
	printResult(what, l != nil, describeError(err))
	return l
}

func describeTTL(l *redislock.Lock) string {
	left, err := l.TTL(ctx)
	return fmt.Sprint(left > 0, left == 0, describeError(err))
}

type strategyFunc func() time.Duration

func (f strategyFunc) NextBackoff() time.Duration { return f() }

func retryOptions(s redislock.RetryStrategy) *redislock.Options {
	return &redislock.Options{RetryStrategy: s}
}

func redislockCycle() {
	l := obtainAndPrint("obtain", &redislock.Options{Metadata: "host-1"}, "b", "a")
	printResult("lock", l.Key(), l.Keys(), len(l.Token()), l.Metadata(), describeTTL(l))
	none := obtainAndPrint("one key is held", nil, "c", "a")
	printResult("nil", describeTTL(none), describeError(none.Refresh(ctx, time.Hour, nil)), describeError(none.Release(ctx)))
	_, err := l.Obtain(ctx, "c", time.Hour, nil)
	printResult("the other stayed free", describeError(err))
	printResult("refresh", describeError(l.Refresh(ctx, time.Hour, nil)))
	printResult("refresh for no time", describeError(l.Refresh(ctx, 0, nil)), describeTTL(l))
	printResult("release", describeError(l.Release(ctx)))
	next := obtainAndPrint("next", nil, "a")
	printResult("after the release", describeTTL(l), describeError(l.Refresh(ctx, time.Hour, nil)), describeError(l.Release(ctx)), describeTTL(next))
}

func redislockRetries() {
	for _, s := range []redislock.RetryStrategy{
		redislock.NoRetry(), redislock.LinearBackoff(time.Second), redislock.ExponentialBackoff(0, 0),
		redislock.ExponentialBackoff(10*time.Millisecond, time.Second), redislock.ExponentialBackoff(time.Minute, time.Second),
		redislock.LimitRetry(redislock.ExponentialBackoff(0, 0), 3), redislock.LimitRetry(redislock.LinearBackoff(1), -1),
	} {
		var pauses []time.Duration
		for range 30 {
			pauses = append(pauses, s.NextBackoff())
		}
		printResult("pauses", pauses)
	}

	holder := obtainAndPrint("obtain", nil, "k")
	calls := 0
	obtainAndPrint("limited", retryOptions(strategyFunc(func() time.Duration {
		calls++
		return time.Duration(4-calls) * time.Millisecond
	})), "k")
	printResult("calls", calls)

	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	_, err := newRedislock().Obtain(waiting, "k", time.Hour, retryOptions(strategyFunc(func() time.Duration {
		cancel()
		return time.Hour
	})))
	printResult("cancelled in a pause", describeError(err))
	_, err = holder.Obtain(ctx, "k", 2*time.Second, retryOptions(redislock.LinearBackoff(time.Hour)))
	printResult("the TTL ends the wait", describeError(err))
	obtainAndPrint("released in a pause", retryOptions(strategyFunc(func() time.Duration {
		_ = holder.Release(ctx)
		return 10 * time.Millisecond
	})), "k")
}

func redislockExpiry() {
	patient, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	first, err := newRedislock().Obtain(patient, "k", 5*time.Millisecond, nil)
	printResult("obtain", describeError(err))
	second := obtainAndPrint("left to expire", retryOptions(redislock.LinearBackoff(10*time.Millisecond)), "k")
	printResult("too late", describeTTL(first), describeError(first.Refresh(ctx, time.Hour, nil)), describeError(first.Release(ctx)))
	printResult("shorten", describeError(second.Refresh(patient, 5*time.Millisecond, nil)))
	obtainAndPrint("left to expire", retryOptions(redislock.LinearBackoff(10*time.Millisecond)), "k")
}

func redislockValues() {
	first := obtainAndPrint("obtain", &redislock.Options{Token: "job-17", Metadata: "/first"}, "a", "b")
	printResult("stored", first.Token(), describeStored("a", "job-17/first"), describeStored("b", "job-17/first"))
	obtainAndPrint("another token", &redislock.Options{Token: "job-18"}, "a")
	obtainAndPrint("its own key and a free one", &redislock.Options{Token: "job-17"}, "a", "c")
	second := obtainAndPrint("take over", &redislock.Options{Token: "job-17", Metadata: "/second"}, "a")
	printResult("the first has ended", describeTTL(first), describeError(first.Release(ctx)), describeStored("b", "job-17/first"))
	printResult("refresh", describeError(second.Refresh(ctx, 5*time.Hour, nil)), describeStored("a", "job-17/second"))
	printResult("release", describeError(second.Release(ctx)), describeStored("a", ""))

	both := obtainAndPrint("obtain", nil, "c", "d", "c")
	clients[0].Expire(ctx, "c", 9*time.Hour)
	left, err := both.TTL(ctx)
	printResult("the shortest TTL", left.Round(time.Hour), describeError(err), describeStored("d", both.Token()))
}

func redislockInput() {
	for _, key := range []string{"", "a\x00b", strings.Repeat("long", 1000)} {
		l := obtainAndPrint("key", nil, key)
		printResult("stored", describeStored(key, l.Token()), describeError(l.Release(ctx)))
	}
	patient, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, ttl := range []time.Duration{-time.Second, 0, time.Microsecond, time.Hour + 1, 1000 * 24 * time.Hour} {
		_, err := redislock.Obtain(patient, clients[0], ttl.String(), ttl, nil)
		printResult("ttl", ttl, describeError(err), clients[0].PTTL(ctx, ttl.String()).Val().Round(time.Hour))
	}
	_, err := redislock.Obtain(ctx, clients[0], "k", 0, nil)
	printResult("no TTL and no deadline", describeError(err))
	_, err = redislock.Obtain(cancelledContext(), clients[0], "k", time.Hour, nil)
	printResult("cancelled", describeError(err))
	_, err = redislock.ObtainMulti(ctx, clients[0], nil, time.Hour, nil)
	printResult("no keys", err != nil)
}

// flakyClient is a user-defined client that fails a given number of script calls.
type flakyClient struct {
	redis.Scripter
	failures int
}

func (f *flakyClient) EvalSha(ctx context.Context, hash string, keys []string, args ...any) *redis.Cmd {
	if f.failures > 0 {
		f.failures--
		return redis.NewCmdResult(nil, errFromProgram)
	}
	return f.Scripter.EvalSha(ctx, hash, keys, args...)
}

func redislockFailures() {
	client := &flakyClient{Scripter: clients[0], failures: 1}
	twice := func() *redislock.Options { return retryOptions(redislock.LimitRetry(redislock.LinearBackoff(1), 2)) }
	_, err := redislock.Obtain(ctx, client, "k", time.Hour, twice())
	printResult("obtain gives up", describeError(err))
	l, err := redislock.Obtain(ctx, client, "k", time.Hour, nil)
	printResult("obtain", describeError(err))
	for n := range 4 {
		client.failures = n
		printResult("refresh", n, describeError(l.Refresh(ctx, time.Hour, twice())))
	}
	client.failures = 3
	printResult("cancelled refresh", describeError(l.Refresh(cancelledContext(), time.Hour, retryOptions(redislock.LinearBackoff(time.Hour)))))
	printResult("failed", describeTTL(l), describeError(l.Release(ctx)))
	printResult("release", describeError(l.Release(ctx)))
}
