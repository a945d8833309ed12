package manual_test

import (
	"context"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// KEYS: the value, and the largest token that wrote it. ARGV: a value, and its writer's token.
var setFenced = goredis.NewScript(`
local token = tonumber(ARGV[2])
if token <= 0 then
	return redis.error_reply('ERR the writer has no fencing token')
end
if tonumber(redis.call('GET', KEYS[2]) or 0) > token then
	return 0
end
redis.call('MSET', KEYS[1], ARGV[1], KEYS[2], ARGV[2])
return 1`)

func setReport(ctx context.Context, client *goredis.Client, text string, token backend.Token) (bool, error) {
	written, err := setFenced.Run(ctx, client, []string{"{report}", "{report}/token"}, text, int64(token)).Bool()
	return written, err
}

func TestRedisFenceScriptRefusesStaleTokens(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		client := redistest.Start(t, f, 1)[0].Client()
		if written, err := setReport(t.Context(), client, "without a token", 0); written || !goredis.HasErrorPrefix(err, "the writer has no") {
			t.Errorf("token 0: written: %v, %v; want the script's error", written, err)
		}
		for _, w := range []struct {
			text  string
			token backend.Token
			want  bool
		}{
			{text: "first", token: 7, want: true},
			{text: "of a later holder", token: backend.MaxToken, want: true},
			{text: "too late", token: backend.MaxToken - 1, want: false},
			{text: "again", token: backend.MaxToken, want: true},
		} {
			if got, err := setReport(t.Context(), client, w.text, w.token); got != w.want || err != nil {
				t.Errorf("%s: written: %v, %v; want %v", w.text, got, err, w.want)
			}
		}
		if got := client.Get(t.Context(), "{report}").Val(); got != "again" {
			t.Errorf("the report is %q", got)
		}
	})
}
