package redis_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestOwnClientWorksOverTLSAndVerifiesCertificates(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		ca, other := redistest.NewCA(t), redistest.NewCA(t)
		_, port := redistest.StartTLS(t, f, ca)
		with := func(c *tls.Config) *redis.Backend {
			o := &redis.Options{Unordered: true, Logger: slog.New(slog.DiscardHandler)}
			return newBackendWithOptions(t, goredis.NewClient(&goredis.Options{Addr: "localhost:" + port, TLSConfig: c, DialTimeout: redistest.Patience, ReadTimeout: redistest.Patience, MaxRetries: -1, DialerRetries: 1}), o)
		}
		good := with(&tls.Config{RootCAs: ca.Pool})
		held := mustAcquire(t, good, newLease("k", 20*time.Second))
		if err := good.Renew(t.Context(), held); err != nil {
			t.Error(err)
		}
		waits := startWait(t, good, t.Context(), "k")
		eventually(t, "the waiter listens", func() bool { return good.Listening("k") })
		mustRelease(t, good, held)
		if err := <-waits; err != nil {
			t.Errorf("wait: %v", err)
		}
		for what, c := range map[string]*tls.Config{
			"another authority": {RootCAs: other.Pool},
			"no authority":      {RootCAs: x509.NewCertPool()},
			"another name":      {RootCAs: ca.Pool, ServerName: "example.com"},
		} {
			for op, call := range callsByVerb(with(c), newLease("k", time.Second)) {
				var e *tls.CertificateVerificationError
				if err := call(t.Context()); !errors.As(err, &e) {
					t.Errorf("%s: %s: got %v, want that the certificate is refused", what, op, err)
				}
			}
		}
	})
}

func TestOpenWithTLSOptions(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		ca := redistest.NewCA(t)
		mutual := &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{ca.Certificate(t)}}
		s, port := redistest.StartTLS(t, f, ca, "--tls-auth-clients", "yes")
		const patient = "?dial_timeout=1m&read_timeout=1m"
		one := "rediss://localhost:" + port + patient
		sentinel := "rediss+sentinel://localhost:" + redistest.StartTLSSentinel(t, f, ca, port) + "/" + redistest.Watched + patient
		for _, u := range []string{one, sentinel} {
			b, err := openForSlowMachine(t, &redis.Options{TLS: mutual}, u)
			if err != nil {
				t.Fatal(err)
			}
			mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))

			other := mutual.Clone()
			other.ServerName = "example.com"
			if _, err := openForSlowMachine(t, &redis.Options{TLS: other}, u); !errors.As(err, new(*tls.CertificateVerificationError)) {
				t.Errorf("another ServerName: %v, want the certificate refused", err)
			}
			var asked atomic.Bool
			other.ServerName = ""
			other.VerifyConnection = func(s tls.ConnectionState) error { asked.Store(len(s.VerifiedChains) > 0); return nil }
			if _, err := openForSlowMachine(t, &redis.Options{TLS: other}, u); err != nil || !asked.Load() {
				t.Errorf("%v; VerifyConnection saw a chain: %v", err, asked.Load())
			}
		}
		if _, err := openForSlowMachine(t, &redis.Options{TLS: &tls.Config{RootCAs: ca.Pool}}, one); !errors.Is(err, redis.ErrClientCertificate) {
			t.Errorf("without a client certificate: %v", err)
		}
		if _, err := openForSlowMachine(t, &redis.Options{TLS: mutual}, "redis://"+s.Addr); !errors.As(err, new(*backend.InvalidError)) {
			t.Errorf("a URL without TLS: %v, want an *InvalidError", err)
		}
	})
}

// Open trusts the system's certificate authorities. To replace them with its own authority, the
// test runs itself in a child process.
func TestOpenVerifiesCertificates(t *testing.T) {
	if u := os.Getenv("REDIS_TEST_TLS_URL"); u != "" {
		b, err := openForSlowMachine(t, nil, u)
		if err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
		killIdleConns(t, u)
		mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
		return
	}
	if runtime.GOOS != "linux" {
		t.Skip("not checked: SSL_CERT_FILE names the system's authorities on Linux only")
	}
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		ca := redistest.NewCA(t)
		s, port := redistest.StartTLS(t, f, ca, "--requirepass", "p@ss")
		u := "rediss://:p%40ss@localhost:" + port
		mustOpenInChildProcess(t, ca, u)

		o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
		for _, u := range []string{u, u + "?dial_timeout=2s", strings.Replace(u, "rediss", "rediss+cluster", 1), "rediss+sentinel://:p%40ss@localhost:" + port + "/locks"} {
			var err error
			// Retry, since Open returns no error for a server that answers too slowly.
			eventually(t, "the server is reached", func() bool {
				_, err = openForSlowMachine(t, o, u)
				return err != nil
			})
			var e *tls.CertificateVerificationError
			if !errors.As(err, &e) || strings.Contains(err.Error(), "p@ss") {
				t.Errorf("%s: got %v, want that the certificate is refused", s.Flavour, err)
			}
		}
		cluster, port := redistest.StartTLS(t, f, ca, "--cluster-enabled", "yes", "--tls-cluster", "yes", "--cluster-announce-ip", "127.0.0.1")
		if err := cluster.Client().ClusterAddSlotsRange(t.Context(), 0, 16383).Err(); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the cluster is up", func() bool {
			return strings.Contains(cluster.Client().ClusterInfo(t.Context()).Val(), "cluster_state:ok")
		})
		mustOpenInChildProcess(t, ca, "rediss+cluster://localhost:"+port)
		_, port = redistest.StartTLS(t, f, ca)
		mustOpenInChildProcess(t, ca, "rediss+sentinel://localhost:"+redistest.StartTLSSentinel(t, f, ca, port)+"/"+redistest.Watched+"?dial_timeout=1m")
	})
}

// killIdleConns makes the server close all connections while no call is in progress.
func killIdleConns(t *testing.T, u string) {
	t.Helper()
	c, err := client.FromURL(u, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	killOtherConns(t, c.Redis)
}

func mustOpenInChildProcess(t *testing.T, ca *redistest.CA, u string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestOpenVerifiesCertificates$")
	cmd.Env = append(os.Environ(), "REDIS_TEST_TLS_URL="+u, "SSL_CERT_FILE="+ca.File)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", u, err, out)
	}
}
