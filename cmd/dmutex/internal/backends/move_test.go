package backends

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Resolve sends nothing, so no host here is dialled.
func TestResolveFindsTheNewStoreOfAMove(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	old := []string{"redis://old"}
	own := file("new store.conf", "backend = redis://a redis://b\npassword = own")
	both := file("both.conf", "backend = redis://old\nmove-to = redis://a\nmove-to = redis://b")
	for name, c := range map[string]struct {
		flags    Flags
		variable string
		want     string // the new store's URLs, or a part of the error
	}{
		"none":                    {Flags{URLs: old}, "", "none"},
		"flag":                    {Flags{Config: both, MoveTo: []string{"redis://x,redis://y", "redis://z"}}, "redis://v", "[redis://x redis://y redis://z]"},
		"--config":                {Flags{Config: both}, "redis://v", "[redis://a redis://b]"},
		"variable":                {Flags{URLs: old}, "redis://:own@v redis://w", "[redis://:own@v redis://w]"},
		"file by flag":            {Flags{URLs: old, MoveTo: []string{own}}, "", "[redis://:own@a redis://:own@b]"},
		"file by variable":        {Flags{URLs: old}, own, "[redis://:own@a redis://:own@b]"},
		"file by setting":         {Flags{Config: file("relative.conf", "backend = redis://old\nmove-to = new store.conf")}, "", "[redis://:own@a redis://:own@b]"},
		"password as an argument": {Flags{URLs: old, MoveTo: []string{"redis://:secret@a"}}, "", "can read a password"},
		"no scheme":               {Flags{URLs: old}, "u:secret@a", "DMUTEX_MOVE_TO: it names neither a URL"},
		"unset variable as value": {Flags{URLs: old, MoveTo: []string{""}}, "", "--move-to: it names neither a URL"},
		"two kinds":               {Flags{URLs: old}, "redis://a etcd://b", "can't be used together"},
		"file and URL":            {Flags{URLs: old, MoveTo: []string{own, "redis://a"}}, "", "by URLs or by one config file"},
		"third store":             {Flags{URLs: old, MoveTo: []string{both}}, "", "can't name a third one"},
	} {
		t.Run(name, func(t *testing.T) {
			isolateEnv(t, MoveToVariable+"="+c.variable, PasswordVariable+"=secret")
			config, err := c.flags.Resolve(nil)
			got := "none"
			if _, isMistake := errors.AsType[*Error](err); isMistake {
				got = err.Error()
			} else if err != nil {
				t.Fatal(err)
			} else if config.moveTo != nil {
				var urls []string
				for _, u := range config.moveTo.urls {
					urls = append(urls, u.value)
				}
				got = fmt.Sprint(urls)
			}
			if !strings.Contains(got, c.want) || strings.Contains(got, "secret") {
				t.Errorf("got %q, want %q, and not the old store's password", got, c.want)
			}
		})
	}
}
