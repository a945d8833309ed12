package doctor

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/distmutex/distmutex/backend/redis"
)

// OpenRedisToLook is like redis.Open, for a caller that takes no lock. It writes nothing, so that the
// servers can still be declared new.
func OpenRedisToLook(ctx context.Context, o redis.Options, urls ...string) (redis.Closer, error) {
	// Open writes only the record of the default guard, which a quorum does not use.
	if len(urls) > 1 || AsksForQuarantine(urls[0]) {
		return redis.Open(ctx, &o, urls...)
	}
	o.Unguarded = true
	if _, err := strconv.ParseBool(paramOf(urls[0], "unguarded")); err == nil {
		return redis.Open(ctx, &o, withoutParams(urls[0], "unguarded")) // false would contradict the option
	}
	return redis.Open(ctx, &o, urls...)
}

// AsksForQuarantine reports whether the parameters of a Redis URL set redis.Options.Quarantine.
func AsksForQuarantine(address string) bool {
	quarantine, _ := strconv.ParseBool(paramOf(address, "quarantine"))
	replicas, _ := strconv.Atoi(paramOf(address, "replicas"))
	return quarantine || replicas > 0
}

func isUnguarded(address string) bool {
	unguarded, _ := strconv.ParseBool(paramOf(address, "unguarded"))
	return unguarded
}

// paramOf returns the value of a URL's parameter, or "". redis.Open reports a malformed query.
func paramOf(address, name string) string {
	_, query, _ := strings.Cut(strings.TrimSpace(address), "?")
	params, _ := url.ParseQuery(query)
	return params.Get(name)
}

// withoutLockParams removes the parameters of redis.Open that go-redis refuses.
func withoutLockParams(address string) string {
	return withoutParams(address, "unguarded", "quarantine", "replicas", "max_ttl")
}

func withoutParams(address string, names ...string) string {
	base, query, _ := strings.Cut(strings.TrimSpace(address), "?")
	others := slices.DeleteFunc(strings.Split(query, "&"), func(param string) bool {
		name, _, _ := strings.Cut(param, "=")
		return slices.Contains(names, name)
	})
	return base + "?" + strings.Join(others, "&")
}
