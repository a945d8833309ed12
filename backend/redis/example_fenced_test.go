package redis_test

import (
	"context"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
)

// fencedSetScript stores the token in the same hash as the value. It compares tokens as decimal
// strings, first by length, since Lua's numbers are exact only up to 2^53, and their conversion to
// text is not exact.
var fencedSetScript = goredis.NewScript(`
local seen, token = redis.call('HGET', KEYS[1], 'token') or '0', ARGV[1]
if #token < #seen or #token == #seen and token < seen then
  return seen
end
redis.call('HSET', KEYS[1], 'token', token, 'value', ARGV[2])
return token`)

// setFenced writes a value unless a later holder of its lock has written one. The
// script compares and writes in one step.
func setFenced(ctx context.Context, c *goredis.Client, key, value string) error {
	token, ok := fencing.FromContext(ctx)
	if !ok {
		return fmt.Errorf("%s: not written outside of its lock", key)
	}
	seen, err := fencedSetScript.Run(ctx, c, []string{key}, int64(token), value).Int64()
	if err != nil {
		return err
	}
	if seen := fencing.Token(seen); seen != token {
		return fmt.Errorf("%s: %w", key, &fencing.StaleError{Token: token, Seen: seen})
	}
	return nil
}

// A fenced write to Redis.
func Example_fencedWrite() {
	client, stop := newExampleClient()
	defer stop()

	// In a real program, a mutex's Do method supplies the context with the token.
	first := fencing.NewContext(context.Background(), 33)
	second := fencing.NewContext(context.Background(), 34)
	fmt.Println(setFenced(first, client, "report", "draft"))
	fmt.Println(setFenced(second, client, "report", "report"))
	// The first holder wakes up after its lease has ended.
	fmt.Println(setFenced(first, client, "report", "final draft"))
	fmt.Println(client.HGet(context.Background(), "report", "value").Val())
	// Output:
	// <nil>
	// <nil>
	// report: stale token: 33 came after 34
	// report
}

// Tokens adds fencing tokens to a backend that has none, or that loses them at a restart.
func ExampleNewTokens() {
	client, stop := newExampleClient()
	defer stop()

	tokens, err := redis.NewTokens(client)
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx := context.Background()
	var last backend.Token
	for range 2 { // each time a new backend, as after a restart
		b := backend.Wrap(memory.New(nil), fencing.Middleware(tokens))
		held, err := b.Acquire(ctx, backend.Lease{Key: "report", Owner: "a random string", TTL: time.Minute})
		fmt.Println(err, held.Token > last)
		last = held.Token
	}
	// Output:
	// <nil> true
	// <nil> true
}
