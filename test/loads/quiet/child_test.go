package quiet_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// Each program runs in a child process, so that the test can capture everything that libraries
// write to stderr without replacing their loggers.

// jobEnv names the environment variable that passes a childJob to the child process, as JSON.
const jobEnv = "DISTMUTEX_QUIET_JOB"

// childJob is what a child has to do.
type childJob struct {
	Program program
	Key     string
	Client  clientKind
	Addrs   []string // URLs of Redis, a DSN, or etcd's endpoints
}

type clientKind string

const (
	redisClient    clientKind = "redis"
	postgresClient clientKind = "postgres"
	etcdClient     clientKind = "etcd"
)

// These are the only settings that differ from the README's. They keep a stall of the machine from
// looking like a fault of the store, and put several renewals into a short run.
const (
	lockTTL        = 30 * time.Second
	renewEvery     = time.Second
	requestTimeout = time.Minute
)

// childTotals holds the counts of a child process since its start.
type childTotals struct {
	Calls, Spans, FailedSpans int64

	// Requests counts requests to PostgreSQL and etcd. The proxies count requests to Redis.
	Requests int64

	LastFailure string // the name and error of the last failed span
}

// These prefixes mark the lines on a child's stderr that hold its totals, or a record of slog.
const (
	totalsPrefix = "tally "
	slogPrefix   = "time="
)

func TestMain(m *testing.M) {
	text := os.Getenv(jobEnv)
	if text == "" {
		os.Exit(m.Run())
	}
	if err := new(child).run(text); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// child is the state of a child process: the counters of its calls, requests and spans.
type child struct {
	calls, requests, spans, failedSpans atomic.Int64
	lastFailure                         atomic.Pointer[string]
}

func (c *child) totals() childTotals {
	now := childTotals{Calls: c.calls.Load(), Requests: c.requests.Load(), Spans: c.spans.Load(), FailedSpans: c.failedSpans.Load()}
	if text := c.lastFailure.Load(); text != nil {
		now.LastFailure = *text
	}
	return now
}

// run starts the clients, and prints the current totals each time that it reads a line of input. It
// returns when the input ends.
func (c *child) run(text string) error {
	var j childJob
	if err := json.Unmarshal([]byte(text), &j); err != nil {
		return err
	}
	slog.SetDefault(slog.New(slog.NewTextHandler(os.Stderr, nil)))
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSyncer(spanCounter{tracetest.NewNoopExporter(), c})))
	ctx := context.Background()
	var inside atomic.Int64
	for range clientsPerProcess {
		locks, err := c.openSession(ctx, j)
		if err != nil {
			return err
		}
		go client{locks: locks, key: j.Key, calls: &c.calls, holders: &inside}.run(ctx, j.Program)
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		now, err := json.Marshal(c.totals())
		if err != nil {
			return err
		}
		fmt.Fprintf(os.Stderr, "%s%s\n", totalsPrefix, now)
	}
	return nil
}

// openSession opens a session with the same layers as in the README.
func (c *child) openSession(ctx context.Context, j childJob) (*mutex.Session, error) {
	b, err := c.openBackend(ctx, j)
	if err != nil {
		return nil, err
	}
	tel, err := telemetry.New(nil)
	if err != nil {
		return nil, err
	}
	return mutex.NewSession(backend.Wrap(b,
		retry.Middleware(retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3)),
		tel.Middleware,
	), &mutex.Options{TTL: lockTTL, RenewEvery: renewEvery})
}

func (c *child) openBackend(ctx context.Context, j childJob) (backend.Backend, error) {
	switch j.Client {
	case postgresClient:
		config, err := pgx.ParseConfig(j.Addrs[0])
		if err != nil {
			return nil, err
		}
		config.Tracer = statementCounter{c}
		db := stdlib.OpenDB(*config)
		db.SetMaxOpenConns(4) // the manual uses this size
		db.SetMaxIdleConns(4)
		return sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{Timeout: requestTimeout})
	case etcdClient:
		options := []grpc.DialOption{grpc.WithNoProxy(), grpc.WithStatsHandler(messageCounter{c})}
		client, err := clientv3.New(clientv3.Config{Endpoints: j.Addrs, DialOptions: options})
		if err != nil {
			return nil, err
		}
		return etcd.New(client, &etcd.Options{Timeout: requestTimeout})
	}
	urls := withLongTimeouts(j.Addrs)
	if len(urls) == 1 {
		return redis.Open(ctx, nil, urls[0])
	}
	return redis.OpenQuorum(ctx, longTimeoutQuorumOptions(), urls...)
}

func withLongTimeouts(urls []string) (patient []string) {
	for _, url := range urls {
		patient = append(patient, fmt.Sprintf("%s?read_timeout=%[2]v&dial_timeout=%[2]v", url, requestTimeout))
	}
	return patient
}

func longTimeoutQuorumOptions() *redis.Options {
	return &redis.Options{Quorum: quorum.Options{NodeTimeout: lockTTL / 3}}
}

type spanCounter struct {
	sdktrace.SpanExporter
	*child
}

func (c spanCounter) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	for _, span := range spans {
		c.spans.Add(1)
		if span.Status().Code == codes.Error {
			c.failedSpans.Add(1)
			c.lastFailure.Store(new(span.Name() + ": " + span.Status().Description))
		}
	}
	return nil
}

type statementCounter struct{ *child }

func (c statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.requests.Add(1)
	return ctx
}

func (statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// messageCounter counts what a gRPC client sends, without the pings and other frames of HTTP/2.
type messageCounter struct{ *child }

func (c messageCounter) HandleRPC(_ context.Context, event stats.RPCStats) {
	if _, ok := event.(*stats.OutPayload); ok {
		c.requests.Add(1)
	}
}

func (messageCounter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (messageCounter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (messageCounter) HandleConn(context.Context, stats.ConnStats)                       {}
