package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"
)

// ErrClientCertificate explains why a server refused a connection without a client certificate.
var ErrClientCertificate = errors.New("the server wants a client certificate")

// handshakeTLS starts TLS on a connection that was dialed at addr.
//
// The nodes of a cluster and the primary behind sentinels may announce IP addresses, for which
// their certificates are not valid. So a certificate for any of hosts, which come from the URL, is
// accepted too. If c has a ServerName, only that name is accepted.
func handshakeTLS(ctx context.Context, raw net.Conn, addr string, c *tls.Config, hosts []string) (*checkedConn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	secured := new(checkedConn)
	c = c.Clone()
	named := c.ServerName != ""
	if !named {
		c.ServerName = host
	}
	if len(c.Certificates) == 0 && c.GetClientCertificate == nil {
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			secured.certificateWanted = true
			return new(tls.Certificate), nil // send no certificate; the server may not require one
		}
	}
	if len(hosts) > 0 && !c.InsecureSkipVerify && !named {
		callers := c.VerifyConnection
		c.InsecureSkipVerify = true // VerifyConnection verifies the certificate instead
		c.VerifyConnection = func(s tls.ConnectionState) (err error) {
			s.VerifiedChains, err = verifyCertificate(s, c.RootCAs, append([]string{host}, hosts...))
			if err != nil || callers == nil {
				return err
			}
			return callers(s)
		}
	}
	// Apply the deadline to the connection instead of the context, so that it shows as a time-out
	// of the network, and not as the caller's deadline.
	if deadline, ok := ctx.Deadline(); ok {
		_ = raw.SetDeadline(deadline)
		ctx = context.WithoutCancel(ctx)
	}
	t := tls.Client(raw, c)
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, secured.explain(err)
	}
	secured.Conn = t
	return secured, raw.SetDeadline(time.Time{})
}

// verifyCertificate checks a server's certificate as package tls does, but for any of several
// hosts.
func verifyCertificate(s tls.ConnectionState, roots *x509.CertPool, hosts []string) ([][]*x509.Certificate, error) {
	others := x509.NewCertPool()
	for _, c := range s.PeerCertificates[1:] {
		others.AddCert(c)
	}
	leaf := s.PeerCertificates[0]
	chains, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: others})
	if err == nil {
		var errs []error
		for _, host := range hosts {
			err := leaf.VerifyHostname(host)
			if err == nil {
				return chains, nil
			}
			errs = append(errs, err)
		}
		err = errors.Join(errs...)
	}
	return nil, &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
}

// explain adds advice to err if the server has refused the connection for lack of a client
// certificate.
func (c *checkedConn) explain(err error) error {
	if c.certificateWanted && c.lastRead.IsZero() && isTLSAlert(err) {
		return fmt.Errorf("%w, so set one in Options.TLS: %w", ErrClientCertificate, err)
	}
	return err
}

// isTLSAlert reports whether err is a TLS alert, by which the other side says why it ends the
// connection.
func isTLSAlert(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	return ok && e.Op == "remote error"
}
