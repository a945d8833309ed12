package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// startTLS starts a server whose certificate is valid for example.com. It returns the server's
// localhost address, and a client config that trusts the certificate.
func startTLS(t *testing.T, auth tls.ClientAuthType) (addr string, trust *tls.Config) {
	t.Helper()
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = nil
	s.TLS = &tls.Config{ClientAuth: auth}
	s.StartTLS()
	t.Cleanup(s.Close)
	_, port, err := net.SplitHostPort(s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	return "localhost:" + port, &tls.Config{RootCAs: roots}
}

// Cluster nodes announce addresses for which their certificates are not valid, so a certificate for
// a host in the URL must be accepted too.
func TestCertificateForAHostOfTheURLIsAccepted(t *testing.T) {
	t.Parallel()
	addr, trust := startTLS(t, tls.NoClientCert)
	nc, err := client.Dialer(time.Minute, trust, "other.test", "example.com")(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	nc.Close()
	for what, dial := range map[string]func(context.Context, string, string) (net.Conn, error){
		"for another host":       client.Dialer(time.Minute, trust, "other.test"),
		"for another host alone": client.Dialer(time.Minute, trust),
		"of another authority":   client.Dialer(time.Minute, &tls.Config{RootCAs: x509.NewCertPool()}, "example.com"),
	} {
		var refused *tls.CertificateVerificationError
		if _, err := dial(t.Context(), "tcp", addr); !errors.As(err, &refused) || client.IsTemporary(err) {
			t.Errorf("a certificate %s: got %v", what, err)
		}
	}
}

// The server's TLS alert comes after the handshake, and races with the closing of the connection.
// The error must always say that a client certificate is needed.
func TestMissingClientCertificateIsReported(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("not checked: on Windows a reset of the connection can discard the server's alert (doc/stores/redis.md)")
	}
	t.Parallel()
	addr, trust := startTLS(t, tls.RequireAnyClientCert)
	dial := client.Dialer(time.Minute, trust, "example.com")
	for i := range 50 {
		nc, err := dial(t.Context(), "tcp", addr)
		if err == nil {
			if i%2 == 0 {
				time.Sleep(5 * time.Millisecond) // let the server close the connection
			}
			if _, err = nc.Write([]byte("PING\r\n")); err == nil {
				_, _ = nc.Read(make([]byte, 1))
				_, err = nc.Read(make([]byte, 1)) // go-redis may read again
			}
			nc.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "client certificate") || !client.IsRefusal(err) {
			t.Fatalf("connection %d: got %v", i, err)
		}
	}
	addr, trust = startTLS(t, tls.RequestClientCert)
	nc, err := client.Dialer(time.Minute, trust, "example.com")(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := nc.Write([]byte("\r\n")); err != nil {
		t.Errorf("a server that can do without: %v", err)
	}
}
