package guard

// This file reads the stored format that precedes the record: a list of tenures, each of which is one
// server's unbroken time as a primary. It spares a server a quarantine that it has had already.

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// tenuresTimeout limits the reading of tenures, since a cluster's common list may be on a shard that
// does not answer.
const tenuresTimeout = time.Second

// readTenures returns when the server's tenure began according to a stored list, or nil.
func (g *Guard) readTenures(ctx context.Context, s snapshot) *time.Time {
	ctx, cancel := context.WithTimeout(ctx, tenuresTimeout)
	defer cancel()
	keys := []string{tenuresKey}
	if s.info.InCluster() {
		tagged, _, _ := strings.Cut(s.keys.record, "}")
		keys = []string{tagged + "}", tenuresKey} // the shard's own list, and the common one
	}
	for _, key := range keys {
		get := goredis.NewStringCmd(ctx, "get", key)
		if g.Client.Do(ctx, get) != nil {
			return nil
		}
		if since := s.tenureIn(get.Val(), g.Replicas); since != nil {
			return since
		}
	}
	return nil
}

// tenureIn returns when the server's tenure began according to a list, or nil if the list does not
// have the tenure. A zero time means that the server was declared new.
func (s snapshot) tenureIn(list string, replicas int) *time.Time {
	newest := func(name string) (int64, bool) {
		_, rest, _ := strings.Cut(list, name+" ")
		digits, _, whole := strings.Cut(rest, "\n")
		n, err := strconv.ParseInt(digits, 10, 50)
		return n, whole && err == nil
	}
	name := fmt.Sprintf("%s/%d", s.replID, replicas)
	millis, listed := newest(name)
	elections, counted := newest(name + "/elections")
	if electedAgain := counted && s.elections != 0 && int64(s.elections) != elections; !listed || electedAgain {
		return nil
	}
	return new(timeFromMicros(millis * 1000))
}
