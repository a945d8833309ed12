package redis_test

import (
	"cmp"
	"crypto/tls"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A URL that leads to a server of another kind than its scheme says is an error with the
// right scheme.
func TestOpenNamesTheRightKindOfURL(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		plain := redistest.Start(t, f, 1)[0].Addr
		sentinel := redistest.StartSentinels(t, f, 0, 1).Sentinels[0].Addr
		_, secured := redistest.StartTLS(t, f, redistest.NewCA(t))
		o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
		for u, want := range map[string]string{
			"redis+cluster://" + plain:                "with redis:// or rediss://",
			"redis+sentinel://" + plain + "/locks":    "with redis:// or rediss://",
			"rediss://" + plain:                       "with redis in place of rediss",
			"redis://" + sentinel:                     "with redis+sentinel://",
			"redis://localhost:" + secured:            "with rediss",
			"redis+cluster://localhost:" + secured:    "with rediss",
			"redis+sentinel://" + sentinel + "/other": "no primary of the name",
		} {
			if _, err := open(t, o, u); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", u, err, want)
			}
		}
	})
}

// What surrounds a URL in a file or a secret does not matter, and a time-out of zero is none.
func TestURLWithSpaceAroundItAndWithoutTimeout(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		for _, u := range []string{" redis://" + s.Addr + "/0\n", "redis://" + s.Addr + "?dial_timeout=0", "redis://" + s.Addr + "?dial_timeout=0&read_timeout=0\r\n"} {
			b, err := openAsIs(t, nil, u)
			if err != nil {
				t.Errorf("%q: %v", u, err)
				continue
			}
			mustRelease(t, b, mustAcquire(t, b, lease("k", 20*time.Second)))
		}
	})
}

// The first call through a program's own client says as much as Open does, in the words of go-redis.
func TestFirstErrorNamesTheRightKindOfClient(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		plain := redistest.Start(t, f, 1)[0].Addr
		locked := redistest.Start(t, f, 1)[0]
		if err := locked.Client().ConfigSet(t.Context(), "requirepass", "hush").Err(); err != nil {
			t.Fatal(err)
		}
		sentinel := redistest.StartSentinels(t, f, 0, 1).Sentinels[0].Addr
		ca := redistest.NewCA(t)
		_, secured := redistest.StartTLS(t, f, ca)
		at := func(addr string) []string { return []string{addr} }
		for _, c := range []struct {
			options goredis.UniversalOptions
			want    string
		}{
			{goredis.UniversalOptions{Addrs: at(locked.Addr)}, "set the client's Password"},
			{goredis.UniversalOptions{Addrs: at(sentinel)}, "with goredis.NewFailoverClient"},
			{goredis.UniversalOptions{Addrs: at("localhost:" + secured)}, "set the client's TLSConfig"},
			{goredis.UniversalOptions{Addrs: at("localhost:" + secured), IsClusterMode: true}, "set the client's TLSConfig"},
			{goredis.UniversalOptions{Addrs: at(plain), TLSConfig: &tls.Config{RootCAs: ca.Pool}, DialTimeout: 2 * time.Second}, "leave the client's TLSConfig nil"},
			{goredis.UniversalOptions{Addrs: at(plain), IsClusterMode: true}, "not part of a cluster: make the client with goredis.NewClient"},
			{goredis.UniversalOptions{Addrs: at(plain), MasterName: "locks"}, "not a sentinel: make the client with goredis.NewClient"},
			{goredis.UniversalOptions{Addrs: at(sentinel), MasterName: "other"}, "no primary of the client's MasterName"},
		} {
			c.options.MaxRetries, c.options.DialerRetries, c.options.ReadTimeout = -1, 1, redistest.Patience
			c.options.DialTimeout = cmp.Or(c.options.DialTimeout, redistest.Patience)
			for constructor, err := range firstErrors(t, goredis.NewUniversalClient(&c.options)) {
				if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "Options.Plain") {
					t.Errorf("%s: got %v, want %q and no other advice", constructor, err, c.want)
				}
			}
		}
	})
}

// firstErrors returns the error of the first call on the result of each constructor that takes a client.
func firstErrors(t *testing.T, c goredis.UniversalClient) map[string]error {
	t.Helper()
	o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
	o.Quorum.NodeTimeout = redistest.Patience
	one := overWith(t, c, o)
	q, quorumErr := redis.NewQuorum([]goredis.UniversalClient{c}, o)
	tokens, tokensErr := redis.NewTokens(c)
	if err := errors.Join(quorumErr, tokensErr); err != nil {
		t.Fatal(err)
	}
	defer q.Close(t.Context())
	errs := make(map[string]error)
	_, errs["New"] = one.Acquire(t.Context(), lease("k", 20*time.Second))
	_, errs["NewQuorum"] = q.Acquire(t.Context(), lease("k", 20*time.Second))
	_, errs["NewTokens"] = tokens.Next(t.Context(), "k", 0)
	return errs
}
