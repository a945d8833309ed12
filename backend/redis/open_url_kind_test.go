package redis_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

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
