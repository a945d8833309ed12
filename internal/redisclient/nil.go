package redisclient

import (
	"errors"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// IsNil reports whether a server has answered a command with nil. A hook may have wrapped that
// reply. Use it instead of a comparison with goredis.Nil: see IsUnknownPrimary.
func IsNil(err error) bool { return errors.Is(err, goredis.Nil) && !IsUnknownPrimary(err) }

// IsUnknownPrimary reports whether a command was not sent because the sentinels know no primary of
// the client's name. go-redis wraps the sentinels' nil replies in that error, so only its text tells
// it from a nil reply to the command. A hook's own error may hide that text.
func IsUnknownPrimary(err error) bool {
	for ; errors.Is(err, goredis.Nil); err = errors.Unwrap(err) {
		if strings.Contains(err.Error(), "redis: all sentinels") {
			return true
		}
	}
	return false
}
