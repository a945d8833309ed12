package errmask

import (
	"errors"
	"net/url"
	"regexp"

	"github.com/distmutex/distmutex/internal/errtext"
)

// userAndPassword matches what comes before the @ of a URL. It also matches the part of a mistyped
// URL that a client has taken for an address, a host or a database.
var userAndPassword = regexp.MustCompile(`(://|address |lookup |database=)\S*@`)

// Password hides the password of a mistyped URL in the message of a client's error. It returns any
// other error, or nil, unchanged.
func Password(err error) error {
	if err == nil {
		return nil
	}
	if bad, ok := errors.AsType[*url.Error](err); ok && bad.Op == "parse" {
		return errors.New("the server's URL can't be parsed: write special characters of its password as %XX")
	}
	if text := err.Error(); userAndPassword.MatchString(text) {
		return errtext.Reword(userAndPassword.ReplaceAllString(text, "${1}xxxxx@"), err)
	}
	return err
}
