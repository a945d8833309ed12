// Program uses redsync and redislock, and prints what it sees. The tests of the parent folder build
// it with the originals and with our packages.
//
//	program                        lists the scenarios
//	program [-driver D] NAME ADDR… runs one
package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

// The second part of a name says where a scenario runs: "calls" on any store, "stored" on Redis,
// "outage" on servers of which some are dead, and "mocks" without a server.
var scenarios = map[string]func(){
	"redsync/calls/cycle":       redsyncCycle,
	"redsync/calls/tries":       redsyncRetries,
	"redsync/calls/expiry":      redsyncExpiry,
	"redsync/stored/values":     redsyncValues,
	"redsync/stored/loss":       redsyncLoss,
	"redsync/stored/input":      redsyncInput,
	"redsync/stored/own-pool":   redsyncCustomPool,
	"redsync/outage/cycle":      redsyncOutage,
	"redsync/mocks/zero":        redsyncZeroValues,
	"redsync/mocks/replies":     redsyncReplies,
	"redislock/calls/cycle":     redislockCycle,
	"redislock/calls/tries":     redislockRetries,
	"redislock/calls/expiry":    redislockExpiry,
	"redislock/stored/values":   redislockValues,
	"redislock/stored/input":    redislockInput,
	"redislock/stored/failures": redislockFailures,
	"redislock/mocks/zero":      redislockZeroValues,
	"redislock/mocks/replies":   redislockReplies,
}

var (
	ctx     = context.Background()
	clients []*redis.Client
)

func main() {
	flag.Parse()
	if flag.NArg() == 0 {
		for _, name := range slices.Sorted(maps.Keys(scenarios)) {
			fmt.Println(name)
		}
		return
	}
	logging.Disable()
	for _, addr := range flag.Args()[1:] {
		clients = append(clients, redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: time.Minute, DialerRetries: 1}))
	}
	scenarios[flag.Arg(0)]()
}

// printResult prints a result. It then waits for requests in the background, so that the next
// result does not depend on the speed of a server.
func printResult(what string, results ...any) {
	fmt.Print(what, ": ", fmt.Sprintln(results...))
	for requestGoroutinePattern.Match(stackBuffer[:runtime.Stack(stackBuffer, true)]) {
		time.Sleep(time.Millisecond)
	}
}

var (
	requestGoroutinePattern = regexp.MustCompile(`created by \S*redsync`)
	stackBuffer             = make([]byte, 1<<20)
)

// describeStored reports for each server whether key has the value, when it expires, and how many
// keys the server has.
func describeStored(key, value string) (all []string) {
	for _, c := range clients {
		left := c.PTTL(ctx, key).Val().Round(time.Hour)
		all = append(all, fmt.Sprint(c.Get(ctx, key).Val() == value, left, c.DBSize(ctx).Val()))
	}
	return all
}

func cancelledContext() context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}
