package client_test

import (
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// An unset variable leaves the host empty.
func TestURLWithoutAHostIsRefused(t *testing.T) {
	for _, u := range []string{"redis://", "redis:///0", "redis://:6379", "rediss://u:secret@:6379/0", "redis://u:secret@?db=1"} { // never dialled
		if _, err := client.FromURL(u, nil); err == nil || !strings.Contains(err.Error(), "has no host") {
			t.Errorf("%q: got %v, want that it has no host", u, err)
		}
	}
}

// Any URL gives either a client with settings that suit locks, or an error without the password.
// The test skips min_idle_conns, which would make the client connect.
func FuzzURL(f *testing.F) {
	const secret = "S3CRET"
	for _, s := range [][3]string{
		{"redis", "", "localhost:6379/0"}, {"rediss", "", "h"}, {"unix", "", "/run/redis.sock?db=1"}, {"redis+cluster", "", "a,b:1,[::1]:2"}, // never dialled
		{"rediss+cluster", "", "a/"}, {"redis+sentinel", "", "a,b/name/2"}, {"rediss+sentinel", "", "a:1/name?sentinel_username=x"},
		{"redis", "%zz", "h"}, {"redis", "/", "h"}, {"redis", "?", "h"}, {"redis", "#", "h"}, {"redis", "@", "h"}, {"http", "", "h"},
		{"redis", "", "h:99999"}, {"redis", "", "h/x"}, {"redis", "", "h?db=-1"}, {"redis", "", "h?pool_size=-3"}, {"redis", "", "h?protocol=9"},
		{"redis+cluster", "", "a,,b"}, {"redis+cluster", "", "a?pool_size=99999999999"}, {"redis+sentinel", "", "a"}, {"redis+sentinel", "", "a//"},
		{"redis", "", "h?max_retries=3&read_timeout=0"}, {"redis", "", "h?read_timeout=-1"}, {"", "", ""}, {"redis+", "", "h"}, {"+cluster", "", "h"},
		{"redis", "", "h?skip_verify=x"}, {"rediss", "", "h?skip_verify=true"}, {"redis", "\x00", "h"}, {"redis", "", "[::1"}, {"redis", "", "\n"},
		{"redis", ":?%", "0"}, {"redis+cluster", ":?", "h"}, {"redis+sentinel", "/x", "h/name"}, {"redis+cluster", ",b:1/", "h"},
	} {
		f.Add(s[0], s[1], s[2])
	}
	f.Fuzz(func(t *testing.T, scheme, more, rest string) {
		if strings.Contains(rest, "min_idle") || strings.Contains(rest, "%") {
			return
		}
		c, err := client.FromURL(scheme+"://u:"+secret+more+"@"+rest, nil)
		if err != nil {
			if c != nil || strings.Contains(err.Error(), secret) {
				t.Errorf("client: %v, error: %v", c != nil, err)
			}
			return
		}
		defer c.Close()
		if name := c.Name; strings.Contains(name, secret) {
			t.Fatalf("name %q", name)
		}
		if c.Single() {
			o := c.Redis.(*goredis.Client).Options()
			asked := strings.Contains(rest, "max_retries") || strings.Contains(rest, "timeout")
			if o.Addr == "" || !o.ContextTimeoutEnabled || !asked && (o.DialTimeout == 0 || o.ReadTimeout == 0 || o.MaxRetries > 0) || o.TLSConfig == nil && scheme == "rediss" {
				t.Errorf("address %q, dial %v, read %v, context %v, retries %d, TLS %v", o.Addr, o.DialTimeout, o.ReadTimeout, o.ContextTimeoutEnabled, o.MaxRetries, o.TLSConfig != nil)
			}
		}
	})
}
