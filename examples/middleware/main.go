// Middleware puts retries, OpenTelemetry and fencing tokens over a backend, and prints what each
// layer does. By default the locks are in memory:
//
//	go run ./examples/middleware
//
// To try it on a quorum, start three servers of Redis 7 or later. The flag -new promises that they
// have never held a lock, which spares them a quarantine of 32 s. Leave it out after the first run.
//
//	for port in 7001 7002 7003; do redis-server --bind 127.0.0.1 --port $port --save "" & done
//	go run ./examples/middleware -redis 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 -new
//	for port in 7001 7002 7003; do redis-cli -p $port shutdown; done
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/examples/internal/hosts"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

func main() {
	servers := flag.String("redis", "", hosts.Servers+" (default: locks in memory)")
	isNew := flag.Bool("new", false, "the servers of the quorum have never held a lock")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *servers, *isNew); err != nil {
		fmt.Fprintln(os.Stderr, "middleware:", err)
		os.Exit(1)
	}
}

// run runs the example with locks on the given servers, or in memory if servers is empty.
func run(ctx context.Context, out io.Writer, servers string, isNew bool) (err error) {
	if servers == "" {
		return showLayers(ctx, out, memory.New(nil))
	}
	b, closeAll, err := hosts.Open(ctx, servers, isNew)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAll(ctx)) }()
	return showLayers(ctx, out, b)
}

func showLayers(ctx context.Context, out io.Writer, b backend.Backend) error {
	spans := tracetest.NewSpanRecorder() // a real program has an exporter instead
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	tel, err := telemetry.New(&telemetry.Options{TracerProvider: provider})
	if err != nil {
		return err
	}
	retries := retry.Middleware(retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3))

	// A Counter serves one process. Several processes need a source that they share, such as
	// redis.NewTokens.
	tokens := fencing.Middleware(fencing.NewCounter(1000))

	for _, part := range []struct {
		title   string
		backend backend.Backend
	}{
		{
			"1. Retry and telemetry, over a backend that has its own tokens",
			backend.Wrap(b, retries, tel.Middleware, loseFirstReply(out)),
		},
		{
			"2. No middleware, on a backend without tokens",
			newTokenless(),
		},
		{
			"3. Retry, telemetry and fencing, over a backend without tokens",
			backend.Wrap(newTokenless(), retries, tel.Middleware, tokens, loseFirstReply(out)),
		},
	} {
		fmt.Fprintln(out, part.title)
		if err := writeReport(ctx, out, part.backend); err != nil {
			return err
		}
		printSpans(out, spans.Ended())
		spans.Reset()
	}
	return nil
}

// writeReport is the application. It is the same for every backend and every layer.
func writeReport(ctx context.Context, out io.Writer, b backend.Backend) error {
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	err = locks.Mutex("report").Do(ctx, func(ctx context.Context) error {
		if token, ok := fencing.FromContext(ctx); ok {
			fmt.Fprintln(out, "   holder:  writes the report with token", token)
		} else {
			fmt.Fprintln(out, "   holder:  writes the report without a token")
		}
		return nil
	})
	return errors.Join(err, locks.Close(ctx))
}
