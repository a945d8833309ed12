package backends

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
)

// parsePostgres reads a URL of libpq. pgx adds the PG variables, ~/.pgpass and the service file.
func parsePostgres(c Config) (target, error) {
	l, err := c.parseURL()
	if err != nil {
		return nil, err
	}
	if err := l.checkSeparators(criticalPostgresParams...); err != nil {
		return nil, err
	}
	d, err := newSQLTarget(l, sqldb.PostgreSQL)
	if err != nil {
		return nil, err
	}
	server, err := newPostgresServer(l, c)
	if err != nil {
		return nil, err
	}
	config := server.config
	var hosts []string
	for _, f := range postgresHosts(&config.Config) {
		hosts = append(hosts, net.JoinHostPort(f.Host, strconv.Itoa(int(f.Port))))
	}
	hosts = slices.Compact(hosts) // sslmode=prefer lists each host twice
	if len(hosts) > 1 && config.ValidateConnect == nil {
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	if len(hosts) > 1 && config.ConnectTimeout == 0 {
		// Limit the time per host. Otherwise an unresponsive host would use up the call's whole 5 s
		// timeout, and the next host would never be tried.
		config.ConnectTimeout = min(max(3*time.Second/time.Duration(len(hosts)-1), time.Second), 2*time.Second)
	}
	d.name, d.listen = strings.Join(hosts, ","), newListenFunc(server)
	d.connector = stdlib.GetConnector(*config, stdlib.OptionBeforeConnect(func(_ context.Context, own *pgx.ConnConfig) error {
		*own = *server.currentConfig()
		return nil
	}))
	return d, nil
}

// postgresServer creates the configuration for each connection to PostgreSQL.
type postgresServer struct {
	parsedURL
	config *pgx.ConnConfig
	certs  *certificates
}

func newPostgresServer(l parsedURL, c Config) (*postgresServer, error) {
	password := cmp.Or(l.params["password"], l.password, c.password)
	delete(l.params, "password")
	// Avoid prepared statements by default: a short-lived process gains nothing from them, and a
	// connection pooler may lose them.
	l.params["default_query_exec_mode"] = cmp.Or(l.params["default_query_exec_mode"], "exec")
	if c.certs != nil {
		l.params["sslmode"] = cmp.Or(l.params["sslmode"], "verify-full")
		if !slices.Contains([]string{"require", "verify-ca", "verify-full"}, l.params["sslmode"]) {
			return nil, l.errorf("the URL does not require TLS, although a certificate was given: remove its sslmode")
		}
		if c.certs.hasAuthority() {
			l.params["sslrootcert"] = c.certs.ca.value
		}
	}
	if l.user != "" && l.params["user"] == "" {
		l.params["user"] = l.user
	}
	config, err := pgx.ParseConfig(postgresURL(l))
	// If nothing names a host, use hostaddr.
	if err == nil && config.RuntimeParams["hostaddr"] != "" && isSocket(config.Host) {
		l.params["host"] = config.RuntimeParams["hostaddr"]
		config, err = pgx.ParseConfig(postgresURL(l))
	}
	if parse, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		parse.ConnString = ""
		return nil, l.errorf("the URL or a PG variable is wrong: %s", strings.TrimPrefix(parse.Error(), "cannot parse ``: "))
	} else if err != nil {
		return nil, err
	}
	config.Password = cmp.Or(password, config.Password)
	return &postgresServer{l, config, c.certs}, applyLibpqParams(l, config)
}

// postgresURL returns a URL without the password, so that no error of pgx can contain it.
func postgresURL(l parsedURL) string {
	escape := func(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }
	var query []string
	for name, value := range l.params {
		query = append(query, escape(name)+"="+escape(value))
	}
	return "postgres://" + l.hosts + "/" + escape(l.path) + "?" + strings.Join(query, "&")
}

// currentConfig returns the settings for a new connection. It reloads the certificate files, since
// pgx itself reloads only sslcert and sslkey.
func (s *postgresServer) currentConfig() *pgx.ConnConfig {
	config := s.config.Copy()
	var roots *tls.Config
	if first := postgresTLS(&config.Config); len(first) > 0 && first[0].RootCAs != nil {
		// Reload the CA certificates by parsing the URL again, since only pgx knows which file has
		// them. The dummy password keeps pgx from reading ~/.pgpass.
		if again, err := pgconn.ParseConfig(postgresURL(s.parsedURL) + "&password=-"); err == nil && len(postgresTLS(again)) > 0 {
			roots = postgresTLS(again)[0]
		}
	}
	own := s.certs.TLSConfig().Certificates
	for _, c := range postgresTLS(&config.Config) {
		if roots != nil && roots.RootCAs != nil && (roots.VerifyPeerCertificate == nil) == (c.VerifyPeerCertificate == nil) {
			c.RootCAs, c.VerifyPeerCertificate = roots.RootCAs, roots.VerifyPeerCertificate
		}
		if own != nil {
			c.Certificates = own
		}
	}
	return config
}

// postgresHosts returns the addresses that pgx tries, in their order.
func postgresHosts(c *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

// postgresTLS returns the TLS settings of the addresses that have any.
func postgresTLS(c *pgconn.Config) (all []*tls.Config) {
	for _, f := range postgresHosts(c) {
		if f.TLSConfig != nil {
			all = append(all, f.TLSConfig)
		}
	}
	return all
}

// newListenFunc returns a function that listens on a connection of its own. The function refuses to
// listen through a pooler, where LISTEN would stay active on a connection that other programs use
// next.
func newListenFunc(server *postgresServer) sqldb.ListenFunc {
	var pooled atomic.Bool
	return func(ctx context.Context, channel string, notify func(string)) error {
		if pooled.Load() {
			return doctor.ErrPooler
		}
		conn, err := pgx.ConnectConfig(ctx, server.currentConfig())
		if err != nil {
			return err
		}
		defer conn.Close(context.WithoutCancel(ctx))
		// Detect a connection pooler: the process ID that it sends at startup is made up, and
		// differs from the server's.
		var pid uint32
		if err := conn.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid); err != nil {
			return err
		}
		if pid != conn.PgConn().PID() {
			pooled.Store(true)
			return doctor.ErrPooler
		}
		if _, err := conn.Exec(ctx, "LISTEN "+pgx.Identifier{channel}.Sanitize()); err != nil {
			return err
		}
		for {
			n, err := conn.WaitForNotification(ctx)
			if err != nil {
				return err
			}
			notify(n.Payload)
		}
	}
}
