//go:build unix

package command

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
)

// tlsProxy adds TLS in front of the servers of a deployment, with certificates that a test can
// change while they run. It demands a client certificate.
type tlsProxy struct {
	t          *testing.T
	deployment *deployment

	mu     sync.Mutex
	config *tls.Config
	conns  []net.Conn
}

// useCertificates configures new connections. The proxy presents own's certificate, and accepts
// client certificates that were issued by the authority of any element of clients.
func (f *tlsProxy) useCertificates(own certificates, clients ...certificates) {
	pair, err := tls.LoadX509KeyPair(own.cert, own.key)
	must(f.t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	for _, c := range clients {
		config.ClientCAs.AppendCertsFromPEM([]byte(mustReadFile(f.t, c.ca)))
	}
	if f.deployment.etcd != nil {
		config.NextProtos = []string{"h2"}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.config = config
}

func (f *tlsProxy) closeConnections() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.conns {
		c.Close()
	}
	f.conns = nil
}

// listenFor starts a listener that forwards to the server at addr, and returns its address.
func (f *tlsProxy) listenFor(addr string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(f.t, err)
	f.t.Cleanup(func() {
		l.Close()
		f.closeConnections()
	})
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go f.serve(client, addr)
		}
	}()
	return l.Addr().String()
}

func (f *tlsProxy) serve(raw net.Conn, addr string) {
	defer raw.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	f.mu.Lock()
	client := tls.Server(raw, f.config)
	f.conns = append(f.conns, raw)
	f.mu.Unlock()
	switch f.deployment.name {
	case "PostgreSQL": // the client asks for TLS in eight bytes
		if _, err = io.ReadFull(raw, make([]byte, 8)); err == nil {
			_, err = raw.Write([]byte("S"))
		}
	case "MySQL":
		err = relayMySQLLogin(raw, client, server)
	case "Kubernetes":
		config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
		config.RootCAs.AppendCertsFromPEM(f.deployment.kube.Config.CAData)
		server = tls.Client(server, config)
	}
	if err == nil {
		go func() {
			_, _ = io.Copy(server, client)
			server.Close()
		}()
		_, _ = io.Copy(client, server)
	}
}

// relayMySQLLogin relays a login to a server without TLS, and adds an offer of TLS to the server's
// greeting. The client's TLS request is an extra packet, so the remaining packets have to be
// renumbered.
func relayMySQLLogin(raw, client, server net.Conn) error {
	const ssl = 0x08 // the flag in the second byte of the capabilities
	relay := func(to io.Writer, from io.Reader, change func(packet []byte)) error {
		packet := make([]byte, 4)
		if _, err := io.ReadFull(from, packet); err != nil {
			return err
		}
		packet = append(packet, make([]byte, int(packet[0])|int(packet[1])<<8)...)
		if _, err := io.ReadFull(from, packet[4:]); err != nil || len(packet) < 6 {
			return errors.Join(err, io.ErrUnexpectedEOF)
		}
		change(packet)
		_, err := to.Write(packet)
		return err
	}
	greeting := func(p []byte) {
		// Set the SSL capability flag. The flags come after the server's NUL-terminated version
		// string, a 4-byte ID, 8 bytes of a nonce, and a filler byte.
		end := 5
		for p[end] != 0 {
			end++
		}
		p[end+1+4+8+1+1] |= ssl
	}
	return errors.Join(
		relay(raw, server, greeting),
		relay(io.Discard, raw, func([]byte) {}),
		relay(server, client, func(p []byte) { p[3], p[5] = p[3]-1, p[5]&^ssl }),
		// Relay the server's OK packet, which ends the login. No further exchange is needed, since
		// the user has the default authentication plugin.
		relay(client, server, func(p []byte) { p[3]++ }),
	)
}

func mustReadFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}
