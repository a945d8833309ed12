package backends

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"os/user"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/distmutex/distmutex/backend/sqldb"
)

// parseMySQL reads mysql://user:password@host:port/database, and the variables of MySQL's clients.
func parseMySQL(c Config) (target, error) {
	l, err := c.parseURLWithParams("table", "socket", "ssl-mode", "allowCleartextPasswords", "rejectReadOnly")
	if err != nil {
		return nil, err
	}
	d, err := newSQLTarget(l, sqldb.MySQL)
	if err != nil {
		return nil, err
	}
	if l.path == "" || strings.Contains(l.path, "/") {
		return nil, l.errorf("the URL has to name one database: write mysql://user@host:3306/database")
	}
	config := mysql.NewConfig()
	config.User, config.DBName = l.user, l.path
	if config.User == "" {
		if u, err := user.Current(); err == nil {
			config.User = u.Username
		}
	}
	config.Passwd = cmp.Or(l.password, c.password, os.Getenv("MYSQL_PWD"))
	config.InterpolateParams = true // otherwise each statement takes two round trips
	config.Params = map[string]string{"autocommit": "1"}
	config.Logger = &mysql.NopLogger{} // the default logger prints each failed connection
	if config.AllowCleartextPasswords, err = l.boolParam("allowCleartextPasswords", false); err != nil {
		return nil, err
	}
	if config.RejectReadOnly, err = l.boolParam("rejectReadOnly", false); err != nil {
		return nil, err
	}
	if config.Net, config.Addr, err = mysqlAddress(l); err != nil {
		return nil, err
	}
	if err := configureMySQLTLS(config, l, c.certs); err != nil {
		return nil, err
	}
	if d.connector, err = mysql.NewConnector(config); err != nil {
		return nil, l.errorf("%v", err)
	}
	d.name = config.Addr
	return d, nil
}

func mysqlAddress(l parsedURL) (network, addr string, err error) {
	host := cmp.Or(l.hosts, os.Getenv("MYSQL_HOST"))
	switch socket := l.params["socket"]; {
	case socket != "" && l.hosts != "" && l.hosts != "localhost":
		return "", "", l.errorf("the URL has both a host and a socket: choose one")
	case socket != "":
		return "unix", socket, nil
	case host == "" && os.Getenv("MYSQL_UNIX_PORT") != "":
		return "unix", os.Getenv("MYSQL_UNIX_PORT"), nil
	}
	addr, ok := withDefaultPort(host, cmp.Or(os.Getenv("MYSQL_TCP_PORT"), "3306"))
	if !ok {
		return "", "", l.errorf("the URL has to name one host, with or without a port: write mysql://user@host:3306/database")
	}
	return "tcp", addr, nil
}

// configureMySQLTLS applies the parameter ssl-mode, which has the same values and default as in
// MySQL's clients.
func configureMySQLTLS(config *mysql.Config, l parsedURL, given *certificates) error {
	mode := strings.ToUpper(l.params["ssl-mode"])
	switch {
	case mode != "":
	case given != nil:
		mode = "VERIFY_IDENTITY"
	case config.Net == "unix":
		mode = "DISABLED"
	default:
		mode = "PREFERRED"
	}
	if given != nil && (mode == "DISABLED" || mode == "PREFERRED") {
		return l.errorf("the URL does not require TLS, although a certificate was given: remove its ssl-mode")
	}
	if mode == "REQUIRED" && given.hasAuthority() {
		mode = "VERIFY_CA" // never ignore a CA that the user gave
	}
	switch mode {
	case "DISABLED":
		return nil
	case "PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY":
	default:
		return l.errorf("ssl-mode is DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	}
	config.TLS = &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: mode != "VERIFY_IDENTITY"}
	config.AllowFallbackToPlaintext = mode == "PREFERRED"
	return config.Apply(mysql.BeforeConnect(func(_ context.Context, own *mysql.Config) error {
		present := given.TLSConfig()
		own.TLS.RootCAs, own.TLS.Certificates = present.RootCAs, present.Certificates
		if mode == "VERIFY_CA" {
			own.TLS.VerifyConnection = verifyChain(present.RootCAs)
		}
		return nil
	}))
}

// verifyChain returns a check of a server's certificate that ignores the names in it.
func verifyChain(roots *x509.CertPool) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
		// The indexing is safe, since a TLS client always receives at least one certificate.
		for _, cert := range s.PeerCertificates[1:] {
			o.Intermediates.AddCert(cert)
		}
		_, err := s.PeerCertificates[0].Verify(o)
		return err
	}
}
