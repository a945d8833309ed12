package sqldb

import (
	"errors"
	"net"
	"regexp"

	"github.com/distmutex/distmutex/internal/errmask"
)

var errBadDSN = errors.New("the database's URL or DSN can't be parsed: check its beginning, look for stray spaces and quotes, and write special characters of a URL's password as %XX")

var (
	// pgxParseError matches pgx's error for a DSN, and captures the reason if that quotes nothing.
	pgxParseError = regexp.MustCompile("(?s)cannot parse `(?:.*`: ([^\"`]*)$)?")

	// misreadURL matches the errors for a URL that a driver has read as name=value pairs. If the URL
	// has an =, the driver sends all text before it to the default server, as a setting's name.
	misreadURL = regexp.MustCompile(`in connection info string|(configuration parameter (name )?"|startup parameter: )\S*:`)
)

// withoutPassword returns the error of a failed connection, without the parts of the DSN that may
// be a password. Drivers parse a DSN only when they connect. lib/pq then quotes a bad one, and pgx
// can't always find the password in it.
func withoutPassword(err error) error {
	_, isBadNetwork := errors.AsType[net.UnknownNetworkError](err) // MySQL's DSN lacks its @
	switch pgx := pgxParseError.FindStringSubmatch(err.Error()); {
	case pgx != nil && pgx[1] != "":
		return errors.New(errBadDSN.Error() + " (" + pgx[1] + ")")
	case pgx != nil, isBadNetwork, misreadURL.MatchString(err.Error()):
		return errBadDSN
	}
	return errmask.Password(err)
}
