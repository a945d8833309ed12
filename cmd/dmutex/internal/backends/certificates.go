package backends

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

// certificates are the PEM files for TLS. An agent may renew them while a job runs, so each new
// connection asks for their present content.
type certificates struct {
	mu            sync.Mutex
	ca, cert, key pemFile
	config        *tls.Config // built from the last valid content
}

// pemFile is a file that a setting names, if any, and its content when it was last read.
type pemFile struct {
	setting
	content string
	wasRead bool
}

// loadCertificates reads the given PEM files. It returns nil if none of them has a path.
func loadCertificates(ca, cert, key pemFile) (*certificates, error) {
	switch {
	case cmp.Or(ca.value, cert.value, key.value) == "":
		return nil, nil
	case cert.value == "" && key.value != "":
		return nil, configErrorf(key.origin, "a key needs its certificate: name it with --cert, or cert in the config file")
	}
	c := &certificates{ca: ca, cert: cert, key: key}
	return c, c.reload()
}

// withEnvDefaults returns c, with its missing files taken from the store's own environment
// variables. The arguments are the names of those variables. c may be nil.
func (c *certificates) withEnvDefaults(ca, cert, key string) (*certificates, error) {
	all := [...]pemFile{{setting: variableSetting(ca)}, {setting: variableSetting(cert)}, {setting: variableSetting(key)}}
	if c.hasAuthority() {
		all[0] = c.ca
	}
	if c != nil && c.cert.value != "" {
		all[1], all[2] = c.cert, c.key
	}
	return loadCertificates(all[0], all[1], all[2])
}

func (c *certificates) hasAuthority() bool { return c != nil && c.ca.value != "" }

// TLSConfig returns the settings for a new connection. The caller must not change them. It returns
// the same pointer while the files stay the same. If the files are missing or don't match each
// other, they are probably being replaced, so TLSConfig returns the previous settings.
func (c *certificates) TLSConfig() *tls.Config {
	if c == nil {
		return &tls.Config{MinVersion: tls.VersionTLS12}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.reload()
	return c.config
}

// reload reads the files again, and rebuilds c.config if they have changed. It changes nothing if
// it fails.
func (c *certificates) reload() error {
	ca, cert, key := c.ca, c.cert, c.key
	if err := cmp.Or(ca.reload(), cert.reload(), key.reload()); err != nil {
		return err
	}
	if c.config != nil && ca == c.ca && cert == c.cert && key == c.key {
		return nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca.value != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca.content)) {
			return configErrorf(ca.origin, "%s contains no certificate in PEM format", ca.value)
		}
	}
	if cert.value != "" {
		private := key
		if key.value == "" {
			private = cert // one file may contain both the certificate and the key
		}
		pair, err := tls.X509KeyPair([]byte(cert.content), []byte(private.content))
		if err != nil {
			return configErrorf(cert.origin, "--cert and --key need a certificate and its unencrypted key, in PEM format (%v)", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	c.ca.content, c.cert.content, c.key.content = ca.content, cert.content, key.content
	c.ca.wasRead, c.cert.wasRead, c.key.wasRead, c.config = true, true, true, config
	return nil
}

// reload reads the file. It reads a pipe, such as a shell's <(…), only once.
func (f *pemFile) reload() (err error) {
	known := f.wasRead
	if f.wasRead = true; f.value == "" {
		return nil
	}
	if info, err := os.Stat(f.value); known && (err != nil || !info.Mode().IsRegular()) {
		return nil
	}
	f.content, err = f.readFile(readPEM)
	return err
}

// readPEM is like text.Read, but also accepts MySQL's files, which end with a NUL byte.
func readPEM(r io.Reader) (string, error) {
	raw, err := io.ReadAll(io.LimitReader(r, text.MaxSize+1))
	if err != nil {
		return "", err
	}
	if bytes.Contains(raw, []byte("-----BEGIN")) { // a file with these bytes is not UTF-16
		return text.Read(strings.NewReader(strings.ReplaceAll(string(raw), "\x00", "\n")))
	}
	return text.Read(bytes.NewReader(raw))
}
