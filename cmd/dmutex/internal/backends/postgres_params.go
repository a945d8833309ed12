package backends

import (
	"cmp"
	"crypto/tls"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// pgx does not know all of libpq's parameters. It sends the unknown ones to the server as settings,
// and the server refuses them. This file handles those parameters, whether they come from the URL
// or from a service file.

// ignoredPostgresParams lists the parameters that dmutex ignores, since they don't affect security
// or the choice of server or table. dmutex has its own time-outs, never uses GSSAPI or compression,
// and uses the one host that takes writes.
var ignoredPostgresParams = []string{
	"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout",
	"sslcompression", "gsslib", "gssdelegation", "load_balance_hosts",
}

// refusedPostgresParams lists the parameters that dmutex rejects, because they affect security and
// dmutex does not implement them.
var refusedPostgresParams = []string{
	"sslcrl", "sslcrldir", "sslkeylogfile", "requirepeer", "requiressl", "scram_client_key", "scram_server_key",
	"oauth_issuer", "oauth_client_id", "oauth_client_secret", "oauth_scope",
}

// criticalPostgresParams lists the parameters that choose the server or the table, or secure the
// connection. dmutex checks that none follows a wrong separator. It need not check for
// misspellings, since the server refuses a setting that it does not know.
var criticalPostgresParams = []string{
	"table", "host", "hostaddr", "port", "dbname", "user", "service", "options", "search_path", "target_session_attrs",
	"sslmode", "sslrootcert", "sslcert", "sslkey", "ssl_min_protocol_version", "channel_binding", "require_auth",
}

var tlsVersions = map[string]uint16{
	"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13,
}

// applyLibpqParams honours, ignores or refuses each parameter that only libpq knows, and takes it
// out of the settings for the server.
func applyLibpqParams(l parsedURL, config *pgx.ConnConfig) error {
	settings := config.RuntimeParams
	take := func(name string) string {
		defer delete(settings, name)
		return settings[name]
	}
	maps.DeleteFunc(settings, func(name, value string) bool {
		return slices.Contains(ignoredPostgresParams, name) || name == "client_encoding" && value == "auto"
	})
	for _, name := range refusedPostgresParams {
		if take(name) != "" {
			return l.errorf("dmutex can't honour the parameter %s: remove it", name)
		}
	}
	if mode := take("gssencmode"); mode != "" && mode != "disable" && mode != "prefer" {
		return l.errorf("dmutex can't encrypt with GSSAPI, so gssencmode is disable or prefer: use sslmode")
	}
	settings["application_name"] = cmp.Or(settings["application_name"], take("fallback_application_name"), "dmutex")

	oldest, oldestKnown := tlsVersions[strings.ToLower(take("ssl_min_protocol_version"))]
	newest, newestKnown := tlsVersions[strings.ToLower(take("ssl_max_protocol_version"))]
	if !oldestKnown || !newestKnown || newest != 0 && newest < cmp.Or(oldest, tls.VersionTLS12) {
		return l.errorf("ssl_min_protocol_version and ssl_max_protocol_version are a range within TLSv1, TLSv1.1, TLSv1.2 and TLSv1.3")
	}
	for _, c := range postgresTLS(&config.Config) {
		c.MinVersion, c.MaxVersion = oldest, newest
	}
	if list := take("hostaddr"); list != "" && !setHostAddresses(&config.Config, strings.Split(list, ",")) {
		return l.errorf("hostaddr has an IP address for each host, with commas between them")
	}
	return nil
}

// setHostAddresses makes config dial the given IP addresses instead of its hosts. The host names
// are still used for certificates and ~/.pgpass. It reports whether there is exactly one valid or
// empty address for each host, and no host is a socket.
func setHostAddresses(config *pgconn.Config, addresses []string) bool {
	tries, triesOfHost := postgresHosts(config), 1
	if n := len(postgresTLS(config)); n > 0 && n < len(tries) {
		triesOfHost = 2 // each host is tried with and without TLS
	}
	if len(tries) != triesOfHost*len(addresses) {
		return false
	}
	for i, try := range tries {
		address := addresses[i/triesOfHost]
		if _, err := netip.ParseAddr(address); isSocket(try.Host) || err != nil && address != "" {
			return false
		}
		try.Host = cmp.Or(address, try.Host)
	}
	config.Host = tries[0].Host
	return true
}

func isSocket(host string) bool {
	network, _ := pgconn.NetworkAddress(host, 0)
	return network == "unix"
}
