package backends

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
	"github.com/distmutex/distmutex/internal/bypass"
)

// Silence gRPC, which would log the errors that it also returns. Its logger may be set only before
// its first use.
func init() { grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard)) }

// etcdTarget is the cluster that an etcd URL names.
type etcdTarget struct {
	parsedURL
	config      clientv3.Config
	name        string
	clockTokens bool
}

// parseEtcd reads etcd://user:password@host,host/prefix. The variables of etcdctl supply what the
// URL and the flags leave out.
func parseEtcd(c Config) (target, error) {
	l, err := c.parseURLWithParams("clock-tokens")
	if err != nil {
		return nil, err
	}
	clockTokens, err := l.boolParam("clock-tokens", true)
	if err != nil {
		return nil, err
	}
	e := &etcdTarget{parsedURL: l, clockTokens: clockTokens, config: clientv3.Config{
		Logger:            zap.NewNop(),
		DialTimeout:       5 * time.Second,
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
		DialOptions: []grpc.DialOption{
			// Reconnect after a second at most. By default gRPC waits for up to two minutes, which
			// is longer than a term.
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
				MinConnectTimeout: 20 * time.Second,
			}),
			grpc.WithChainUnaryInterceptor(failFast),
		},
	}}
	secure, err := newEtcdTLS(c.certs)
	if err != nil {
		return nil, err
	}
	if secure.certs != nil || secure.skipVerify {
		e.config.TLS = secure.config()
	}
	if err := e.setEndpoints(c.certs != nil); err != nil {
		return nil, err
	}
	if e.config.TLS != nil {
		e.config.DialOptions = append(e.config.DialOptions, grpc.WithTransportCredentials(secure))
	}
	e.config.MaxUnaryRetries = uint(2*len(e.config.Endpoints) + 1)

	user, password, _ := strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	if l.user != "" && l.user != user {
		user, password = l.user, ""
	}
	password = cmp.Or(l.password, c.password, os.Getenv("ETCDCTL_PASSWORD"), password)
	switch {
	case user != "" && password == "":
		return nil, l.errorf("the user has no password: give it in %s, ETCDCTL_PASSWORD or --password-file", PasswordVariable)
	case user == "" && l.password != "":
		return nil, l.errorf("the URL has a password and no user")
	case user != "":
		e.config.Username, e.config.Password = user, password
	}
	return e, nil
}

// failFast makes a request fail at once, with the cause, if there is no connection. By default the
// etcd client would wait for a connection, and then report only that the deadline has passed.
func failFast(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return invoke(ctx, method, req, reply, conn, append(opts[:len(opts):len(opts)], grpc.WaitForReady(false))...)
}

// etcdTLS is gRPC's TLS credentials, changed to use the current certificates for each new
// connection.
type etcdTLS struct {
	credentials.TransportCredentials
	certs      *certificates
	skipVerify bool
}

// newEtcdTLS combines dmutex's own TLS settings with etcdctl's environment variables.
func newEtcdTLS(own *certificates) (etcdTLS, error) {
	certs, err := own.withEnvDefaults("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY")
	skip, _ := strconv.ParseBool(os.Getenv("ETCDCTL_INSECURE_SKIP_TLS_VERIFY"))
	return etcdTLS{credentials.NewTLS(nil), certs, skip && !own.hasAuthority()}, err
}

func (t etcdTLS) config() *tls.Config {
	config := t.certs.TLSConfig().Clone()
	config.InsecureSkipVerify = t.skipVerify
	return config
}

func (t etcdTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(t.config()).ClientHandshake(ctx, authority, conn)
}

func (t etcdTLS) Clone() credentials.TransportCredentials { return t }

// setEndpoints reads the hosts, and decides whether they use TLS. The etcd client would decide that
// from the first host alone.
func (e *etcdTarget) setEndpoints(certificateGiven bool) error {
	hosts := cmp.Or(flagSetting(e.origin, e.hosts), variableSetting("ETCDCTL_ENDPOINTS"))
	if hosts.value == "" {
		return e.errorf("the URL names no host, and ETCDCTL_ENDPOINTS is not set: write etcd://host:2379,host:2379")
	}
	var plain, secure bool
	for host := range strings.SplitSeq(hosts.value, ",") {
		host, isPlain := strings.CutPrefix(strings.TrimSuffix(strings.TrimSpace(host), "/"), "http://")
		host, isSecure := strings.CutPrefix(host, "https://")
		addr, ok := withDefaultPort(host, "2379")
		if !ok {
			return configErrorf(hosts.origin, "a member is written as host or host:port, with commas between several")
		}
		plain, secure, e.config.Endpoints = plain || isPlain, secure || isSecure, append(e.config.Endpoints, addr)
	}
	switch secure = secure || certificateGiven || e.scheme == "etcds"; {
	case plain && secure:
		return configErrorf(hosts.origin, "a member begins with http://, although another setting asks for TLS")
	case plain:
		e.config.TLS = nil
	case secure && e.config.TLS == nil:
		e.config.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	e.name = strings.Join(e.config.Endpoints, ",")
	return nil
}

// connect makes a client. If a user is configured, connect also logs in, which may fail with
// backend.ErrUnavailable.
func (e *etcdTarget) connect() (*clientv3.Client, error) {
	client, err := clientv3.New(e.config)
	if err == nil {
		return client, nil
	}
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	// Recognize a TLS failure by its message, since gRPC does not preserve the error's type.
	refusedTLS := strings.Contains(err.Error(), "x509: ") || strings.Contains(err.Error(), "tls: ")
	if errors.Is(err, context.DeadlineExceeded) || code == codes.DeadlineExceeded || code == codes.Unavailable && !refusedTLS {
		err = backend.Unavailable(err)
	}
	return nil, fmt.Errorf("logging in to %s: %w", e.name, err)
}

func (e *etcdTarget) open(context.Context, *slog.Logger) (Backend, error) {
	client, err := e.connect()
	if err != nil {
		return nil, err
	}
	b, err := etcd.New(client, &etcd.Options{Prefix: e.path, Name: e.name, NoClockTokens: !e.clockTokens})
	if err != nil {
		_ = client.Close()
		return nil, e.asConfigError(err)
	}
	return &etcdBackend{Backend: b, client: client}, nil
}

func (e *etcdTarget) examine(ctx context.Context, _ string) []doctor.Finding {
	return doctor.Etcd(ctx, e.connect, cmp.Or(e.path, etcd.DefaultPrefix), e.name)
}

// etcdBackend is a backend that owns its client.
type etcdBackend struct {
	_ bypass.Safe
	*etcd.Backend
	client *clientv3.Client
}

func (b *etcdBackend) Close(ctx context.Context) error {
	defer b.client.Close()
	return b.Backend.Close(ctx)
}
