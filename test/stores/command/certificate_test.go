//go:build unix

package command

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// certificates holds the paths of PEM files: a certificate authority, and a certificate and key
// that it has issued for 127.0.0.1. Clients can use that certificate too.
type certificates struct{ ca, cert, key string }

// newCertificates writes the files with an owner and a mode that PostgreSQL accepts. PostgreSQL
// runs as another user if the test runs as root.
func newCertificates(t *testing.T) certificates {
	dir, err := os.MkdirTemp("", "distmutex-tls-")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, os.Chmod(dir, 0o711))
	write := func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		must(t, os.WriteFile(path, text, 0o600))
		if os.Getuid() == 0 {
			const nobody = 65534
			must(t, os.Chown(path, nobody, nobody))
		}
		return path
	}
	ca := redistest.NewCA(t)
	authority, err := os.ReadFile(ca.File)
	must(t, err)
	pair := ca.Certificate(t)
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	must(t, err)
	return certificates{
		write("ca.pem", authority),
		write("cert.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})),
		write("key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	}
}

// flags returns the flags of dmutex for all three files.
func (c certificates) flags() []string {
	return []string{"--cacert", c.ca, "--cert", c.cert, "--key", c.key}
}
