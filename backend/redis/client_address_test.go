package redis_test

import (
	"errors"
	"strings"
	"testing"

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
