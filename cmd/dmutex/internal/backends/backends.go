// Package backends finds out from flags, the environment and config files which backend dmutex
// should use, and opens it.
package backends

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
)

// Backend is a backend with connections or files of its own.
type Backend interface {
	backend.Backend
	Close(ctx context.Context) error
}

// storeKind is a kind of server. To support another kind, add a row to storeKinds.
type storeKind struct {
	prefixes []string // the store's URLs begin with one of these
	parse    func(Config) (target, error)

	takesPassword, takesCertificates bool
	passwordVariables                []string // those of the store's own clients, the strongest first
}

func (s *storeKind) prefix() string { return s.prefixes[0] }

var storeKinds = []storeKind{
	{
		prefixes: []string{
			"redis://", "rediss://", "unix://", "redis+cluster://", "rediss+cluster://", "redis+sentinel://", "rediss+sentinel://",
		},
		parse: parseRedis, takesPassword: true, takesCertificates: true,
	},
	{prefixes: []string{"postgres://", "postgresql://"}, parse: parsePostgres, takesPassword: true, takesCertificates: true, passwordVariables: []string{"PGPASSWORD"}},
	{prefixes: []string{"mysql://", "mariadb://"}, parse: parseMySQL, takesPassword: true, takesCertificates: true, passwordVariables: []string{"MYSQL_PWD"}},
	{prefixes: []string{"sqlite:"}, parse: parseSQLite},
	{prefixes: []string{"kubernetes://"}, parse: parseKubernetes},
	{prefixes: []string{"etcd://", "etcds://"}, parse: parseEtcd, takesPassword: true, takesCertificates: true, passwordVariables: []string{"ETCDCTL_PASSWORD", "ETCDCTL_USER"}},
	{prefixes: []string{"s3://"}, parse: parseS3, takesCertificates: true},
	{prefixes: []string{"file://"}, parse: parseFolder},
}

// target is the servers or files that a configuration names. Creating a target sends no request.
type target interface {
	open(ctx context.Context, log *slog.Logger) (Backend, error)

	// examine checks the servers or files. lock is the name of the lock that dmutex doctor takes.
	examine(ctx context.Context, lock string) []doctor.Finding
}

// setting is a value, and where the user wrote it.
type setting struct {
	value  string
	origin string // a flag, a variable, or file:line
}

// Config is all that is needed to open a backend.
type Config struct {
	kind     *storeKind
	urls     []setting
	dir      string // relative paths in the URLs start here; empty for the working directory
	password string // used if a URL has no password

	passwordHint string // see describeOddPassword

	// certs is nil if TLS uses the system's authorities and no client certificate.
	certs *certificates

	target target
	moveTo *Config // the new store during a move, or nil
}

// Error reports a mistake in the configuration. It never contains a password.
type Error struct {
	Origin string // a flag, a variable, a file, or file:line
	Reason string
}

func (e *Error) Error() string { return e.Origin + ": " + e.Reason }

func configErrorf(origin, format string, args ...any) error {
	return &Error{origin, fmt.Sprintf(format, args...)}
}

// Open connects to the backend. Background problems, which no call can return as an error, go to
// log. If a URL is wrong, the error is an *Error.
func (c Config) Open(ctx context.Context, log *slog.Logger) (Backend, error) {
	return c.open(ctx, func(t target) (Backend, error) { return t.open(ctx, log) })
}

// Examine checks each server of the store, or of the old store during a move. lock names the lock
// that the user wants to take.
func (c Config) Examine(ctx context.Context, lock string) []doctor.Finding {
	return c.target.examine(ctx, lock)
}

// DeclareNew declares that the servers have never held a lock. If the backend has no quarantine,
// the error is errors.ErrUnsupported. During a move it declares the new store.
func (c Config) DeclareNew(ctx context.Context) error { return c.declare(ctx, redisTarget.declareNew) }

// DeclareDisposable declares that the servers are for tests. If they are not Redis servers, the error is
// errors.ErrUnsupported. During a move it declares the new store.
func (c Config) DeclareDisposable(ctx context.Context) error {
	return c.declare(ctx, redisTarget.declareDisposable)
}

func (c Config) declare(ctx context.Context, how func(redisTarget, context.Context) error) error {
	servers, ok := cmp.Or(c.moveTo, &c).target.(redisTarget)
	if !ok {
		return errors.ErrUnsupported
	}
	return how(servers, ctx)
}

// newConfig returns a Config for the URLs, which must all name the same kind of store.
func newConfig(urls []setting) (c Config, err error) {
	for _, u := range urls {
		s, err := storeKindOf(u)
		if err != nil {
			return c, err
		}
		if c.kind != nil && c.kind != s {
			return c, configErrorf(u.origin, "%s and %s can't be used together", c.kind.prefix(), s.prefix())
		}
		scheme, rest, _ := strings.Cut(u.value, ":")
		c.kind, c.urls = s, append(c.urls, setting{strings.ToLower(scheme) + ":" + rest, u.origin})
	}
	return c, nil
}

// storeKindOf returns the kind of store that a URL names. Its error quotes no part of the URL,
// since any part may be a password.
func storeKindOf(u setting) (*storeKind, error) {
	var known []string
	for i, s := range storeKinds {
		for _, prefix := range s.prefixes {
			if strings.HasPrefix(strings.ToLower(u.value), prefix) {
				return &storeKinds[i], nil
			}
		}
		known = append(known, s.prefixes...)
	}
	return nil, configErrorf(u.origin, "the URL of a backend begins with one of %s", strings.Join(known, " "))
}

// warningLogger returns a callback that logs a backend's background errors as warnings.
func warningLogger(log *slog.Logger, server string) func(error) {
	return func(err error) { log.Warn("warning", "server", server, "error", err) }
}
