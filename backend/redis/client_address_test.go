package redis_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

func TestURLInPlaceOfAnAddressIsRefusedWithoutItsPassword(t *testing.T) {
	const url = "redis://app:secret@host"
	for _, c := range []goredis.UniversalClient{
		goredis.NewClient(&goredis.Options{Addr: url}),
		goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: []string{url}}),
	} {
		defer c.Close()
		_, one := redis.New(c, nil)
		_, quorum := redis.NewQuorum([]goredis.UniversalClient{c}, nil)
		_, tokens := redis.NewTokens(c)
		for _, err := range []error{one, quorum, tokens} {
			if !errors.As(err, new(*backend.InvalidError)) || !strings.Contains(err.Error(), "has a URL") || strings.Contains(err.Error(), "secret") {
				t.Errorf("%T: got %v, want an InvalidError without the password", c, err)
			}
		}
	}
}

// go-redis does not reveal the addresses of its sentinels, so New can't refuse them.
func TestURLInPlaceOfASentinelsAddressShowsNoPassword(t *testing.T) {
	c := goredis.NewFailoverClient(&goredis.FailoverOptions{
		MasterName: "primary", SentinelAddrs: []string{"redis://app:secret@host:1"}, MaxRetries: -1, DialerRetries: 1, // never dialled
	})
	defer c.Close()
	var log strings.Builder
	b, err := redis.New(c, &redis.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	_, err = b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "o", TTL: time.Second})
	_ = b.Close(t.Context())
	if err == nil || strings.Contains(err.Error()+log.String(), "secret") {
		t.Errorf("got %v and the log %q, want an error, and no password", err, log.String())
	}
}
