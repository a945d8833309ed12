package backends

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// newKeyPair returns a certificate in DER, the same certificate in PEM, and its key in PEM.
func newKeyPair(t *testing.T) (der, cert, key []byte) {
	pair := redistest.NewCA(t).Certificate(t)
	private, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	der = pair.Certificate[0]
	return der, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
}

func pemFileAt(path string) pemFile { return pemFile{setting: setting{path, "test"}} }

func TestPartlyRotatedCertificateFilesAreIgnored(t *testing.T) {
	certFile, keyFile := filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
	old, oldCert, oldKey := newKeyPair(t)
	renewed, cert, key := newKeyPair(t)
	if err := errors.Join(os.WriteFile(certFile, oldCert, 0o600), os.WriteFile(keyFile, oldKey, 0o600)); err != nil {
		t.Fatal(err)
	}
	c, err := loadCertificates(pemFile{}, pemFileAt(certFile), pemFileAt(keyFile))
	if err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		change func() error
		want   []byte
	}{
		{func() error { return os.Remove(certFile) }, old},
		{func() error { return os.WriteFile(certFile, cert[:100], 0o600) }, old},
		{func() error { return os.WriteFile(certFile, cert, 0o600) }, old},
		{func() error { return os.WriteFile(keyFile, key, 0o600) }, renewed},
	} {
		if err := step.change(); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(c.TLSConfig().Certificates[0].Certificate[0], step.want) {
			t.Errorf("step %d: the other certificate is in use", i)
		}
	}
}

// This imitates --cert <(cat client-cert.pem client-key.pem) with MySQL's files. It also applies
// environment defaults afterwards, as is done for etcd.
func TestCertificateFromAPipeIsReadOnlyOnce(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("not checked: a pipe as a file, for want of Linux's /dev/fd")
	}
	der, cert, key := newKeyPair(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	fmt.Fprintf(w, "%s\x00%s\x00", cert, key)
	w.Close()
	c, err := loadCertificates(pemFile{}, pemFileAt(fmt.Sprint("/dev/fd/", r.Fd())), pemFile{})
	if err == nil {
		c, err = c.withEnvDefaults("", "", "")
	}
	if err != nil || !bytes.Equal(c.TLSConfig().Certificates[0].Certificate[0], der) {
		t.Errorf("got %v, want the certificate from the pipe", err)
	}
}
