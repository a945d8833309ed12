package sqldb

import (
	"errors"
	"net"
	"net/url"
	"regexp"
	"strings"
)

var errBadDSN = errors.New("the database's URL or DSN can't be parsed: check it for stray spaces and quotes, and write special characters of a URL's password as %XX")

var (
	// pgxParseError matches pgx's error for a DSN, and captures the reason if that quotes nothing.
	pgxParseError = regexp.MustCompile("(?s)cannot parse `(?:.*`: ([^\"`]*)$)?")

	// misreadPassword matches the end of a password that pgx has taken for the name of a host or a
	// database, since an @ or a / in it was not escaped.
	misreadPassword = regexp.MustCompile(`(lookup |database=)\S*@`)
)

// withoutPassword returns the error of a failed connection, without the parts of the DSN that may
// be a password. Drivers parse a DSN only when they connect. lib/pq then quotes a bad one, and pgx
// can't always find the password in it.
func withoutPassword(err error) error {
	text := err.Error()
	badURL, isURLError := errors.AsType[*url.Error](err)
	_, isBadNetwork := errors.AsType[net.UnknownNetworkError](err) // MySQL's DSN lacks its @
	switch pgx := pgxParseError.FindStringSubmatch(text); {
	case pgx != nil && pgx[1] != "":
		return errors.New(errBadDSN.Error() + " (" + pgx[1] + ")")
	case pgx != nil, isURLError && badURL.Op == "parse", isBadNetwork, strings.Contains(text, "in connection info string"):
		return errBadDSN
	case misreadPassword.MatchString(text):
		return rewordedError{err, misreadPassword.ReplaceAllString(text, "${1}xxxxx@")}
	}
	return err
}

// rewordedError is an error with another message.
type rewordedError struct {
	cause error
	text  string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.cause }
