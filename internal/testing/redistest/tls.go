package redistest

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// CA is a certificate authority for one test, with one certificate that it has issued for localhost
// and 127.0.0.1.
type CA struct {
	Pool *x509.CertPool
	File string // the authority's certificate in PEM

	cert, key string // the server's PEM files
}

// NewCA creates a certificate authority. No client trusts it unless the test configures that.
func NewCA(tb testing.TB) *CA {
	tb.Helper()
	dir := tb.TempDir()
	ca := &CA{Pool: x509.NewCertPool(), File: filepath.Join(dir, "ca"), cert: filepath.Join(dir, "cert"), key: filepath.Join(dir, "key")}
	root := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "a test's authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "a test's server"},
		NotBefore: root.NotBefore, NotAfter: root.NotAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	rootKey, leafKey := newKey(tb), newKey(tb)
	signed := signCertificate(tb, root, root, rootKey, rootKey)
	writePEM(tb, ca.File, "CERTIFICATE", signed)
	writePEM(tb, ca.cert, "CERTIFICATE", signCertificate(tb, leaf, root, leafKey, rootKey))
	der, err := x509.MarshalPKCS8PrivateKey(leafKey)
	if err != nil {
		tb.Fatal(err)
	}
	writePEM(tb, ca.key, "PRIVATE KEY", der)
	parsed, err := x509.ParseCertificate(signed)
	if err != nil {
		tb.Fatal(err)
	}
	ca.Pool.AddCert(parsed)
	return ca
}

// Certificate returns the certificate with its key, for a client to present.
func (ca *CA) Certificate(tb testing.TB) tls.Certificate {
	tb.Helper()
	pair, err := tls.LoadX509KeyPair(ca.cert, ca.key)
	if err != nil {
		tb.Fatal(err)
	}
	return pair
}

func newKey(tb testing.TB) *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}
	return key
}

func signCertificate(tb testing.TB, of, by *x509.Certificate, key, byKey *ecdsa.PrivateKey) []byte {
	der, err := x509.CreateCertificate(rand.Reader, of, by, &key.PublicKey, byKey)
	if err != nil {
		tb.Fatal(err)
	}
	return der
}

func writePEM(tb testing.TB, file, kind string, der []byte) {
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		tb.Fatal(err)
	}
}

// StartTLS starts a server with a certificate from ca. The server's Addr has no TLS, and is for the
// test's own use. The returned port has TLS, at localhost and 127.0.0.1. StartTLS skips the test if
// the server was built without TLS.
func StartTLS(tb testing.TB, f Flavour, ca *CA, args ...string) (s *Server, port string) {
	tb.Helper()
	NeedsControl(tb, f)
	needsTLS(tb, f)
	tlsArgs, port := ca.args(tb)
	// Reserve a port for the cluster bus. The default, 10000 above the server's port, may be in use
	// by an outgoing connection.
	bus := reservePort(tb)
	return Start(tb, f, 1, slices.Concat(tlsArgs, []string{"--cluster-port", bus}, args)...)[0], port
}

// StartTLSSentinel starts a sentinel that watches the primary at the given TLS port. It returns the
// sentinel's own TLS port.
func StartTLSSentinel(tb testing.TB, f Flavour, ca *CA, primary string) (port string) {
	tb.Helper()
	NeedsControl(tb, f)
	args, port := ca.args(tb)
	startSentinels(tb, f, 1, fmt.Sprintf("sentinel monitor %s 127.0.0.1 %s 1\n", Watched, primary), append(args, "--tls-replication", "yes")...)
	return port
}

// reservePort reserves a port until the test ends.
func reservePort(tb testing.TB) string {
	tb.Helper()
	number, err := network.Reserve()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { number.Close() })
	return strconv.Itoa(number.LocalAddr().(*net.UDPAddr).Port)
}

func (ca *CA) args(tb testing.TB) (args []string, port string) {
	tb.Helper()
	port = reservePort(tb)
	return []string{
		"--tls-cert-file", ca.cert, "--tls-key-file", ca.key, "--tls-ca-cert-file", ca.File,
		"--tls-auth-clients", "no", "--tls-port", port,
	}, port
}

// needsTLS skips the test if the server was built without TLS. To find out, it starts a server with
// no port, which exits at once and says why.
func needsTLS(tb testing.TB, f Flavour) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), serverTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, foundServers().bins[f], "--port", "0", "--tls-port", "0").CombinedOutput()
	if bytes.Contains(out, []byte("Bad directive")) {
		tb.Skipf("not checked: %s was built without TLS", f)
	}
}
