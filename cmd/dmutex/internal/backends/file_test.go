package backends

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestParseReadsURLsAsPeopleWriteThem(t *testing.T) {
	one, two := []string{"redis://a:1"}, []string{"redis://a:1", "redis://b:2"}
	for content, want := range map[string][]string{
		"backend=redis://a:1":                               one,
		"; ours\n\tBACKEND\u00a0= redis://a:1\u200b":        one,
		`Backend = "redis://a:1" # it's "ours"`:             one,
		"backend = 'redis://a:1'":                           one,
		"backend = redis://a:1  # not redis://b:2":          one,
		"export DMUTEX_BACKEND=redis://a:1":                 one,
		"backend = redis://a:1\nbackend = redis://b:2":      two,
		"backend = redis://a:1 redis://b:2":                 two,
		"backend = redis://a:1, redis://b:2;":               two,
		`backend = "redis://a:1", 'redis://b:2'`:            two,
		`DMUTEX_BACKEND="redis://a:1 redis://b:2"`:          two,
		"backend = redis+cluster://a:1,b:2":                 {"redis+cluster://a:1,b:2"},
		"backend = file:///my locks, old\t# on this host":   {"file:///my locks, old"},
		"backend = redis://:pa$word@a:1":                    {"redis://:pa$word@a:1"},
		"export DMUTEX_BACKEND='redis://:pa$word@a:1' # ok": {"redis://:pa$word@a:1"},
	} {
		s, err := parseConfigFile("c", content)
		var got []string
		for _, u := range s.urls {
			got = append(got, u.value)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v, want %q", content, got, err, want)
		}
	}
}

func TestConfigErrorsReportTheLineAndTheCause(t *testing.T) {
	for content, want := range map[string]string{
		"#\nbackend: redis://:secret@a":                          "c:2: a line has a name, = and a value",
		"secret=":                                                "c:1: unknown setting",
		"[dmutex]":                                               "c:1: the file has no sections",
		"backend = # secret":                                     "c:1: backend has no value",
		`backend = "redis://:secret@a`:                           "c:1: the closing quote is missing",
		`backend = "file:///a" secret`:                           "c:1: there is text behind the closing quote",
		`backend = file:///a"`:                                   "c:1: the folder's name ends with \": delete that, or write it as %22",
		"backend = “file:///a”":                                  "c:1: the value is in typographic quotes",
		"backend = file:///a ; secret":                           "c:1: a comment behind a value begins with #",
		"backend = file:///a // secret":                          "c:1: a comment behind a value begins with #",
		`backend = file:///a \`:                                  `c:1: a line can't be continued`,
		"backend = file:///caf\xe9":                              "c:1: the URL has an invisible character, or is not UTF-8",
		"backend = redis://a b:2":                                "c:1: the URL has a space",
		"export DMUTEX_BACKEND=file:///home/$USER":               "c:1: variables and commands are not expanded",
		"DMUTEX_BACKEND=redis://a\nDMUTEX_BACKEND=redis://b":     "c:2: c:1 has a backend already",
		"password = secret\npassword = secret":                   "c:2: password is set in c:1 already",
		"password = secret\npassword_file = f":                   "c:2: both password and password-file",
		"password-file = ~/f":                                    "c:1: ~ is not expanded",
		"export DMUTEX_BACKEND=file:///a DMUTEX_PASSWORD=secret": "c:1: more than a folder's name",
		"export DMUTEX_BACKEND=file:///a; export X=1":            "c:1: more than a folder's name",
		`export DMUTEX_BACKEND=file:///my\ a`:                    "c:1: more than a folder's name",
		"backend = file:///a password = secret":                  "c:1: more than a folder's name",
		"backend = file:///a; secret":                            "c:1: more than a folder's name",
		"backend = file:///a /* secret */":                       "c:1: more than a folder's name",
		"backend = file:///a /b":                                 "c:1: more than a folder's name",
		"password = secret":                                      "c: the file names no backend",
	} {
		if _, err := parseConfigFile("c", content); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want %s", content, err, want)
		}
	}
}

func TestPathsAreRelativeToTheFile(t *testing.T) {
	s, err := parseConfigFile(filepath.Join("etc", "c"), "backend = redis://a\nDMUTEX_PASSWORD_FILE = pw")
	if want := filepath.Join("etc", "pw"); err != nil || s.passwordFile.value != want {
		t.Errorf("got %q, %v, want %s", s.passwordFile.value, err, want)
	}
}

func TestPasswordGoesIntoURLsThatHaveNone(t *testing.T) {
	for url, want := range map[string]string{
		"redis://a:1/2":                "redis://:p%40ss@a:1/2",
		"redis://u@a":                  "redis://u:p%40ss@a",
		"redis://u:own@a":              "redis://u:own@a",
		"redis://u:o/wn@a":             "redis://u:o/wn@a",
		"unix:///run/s@1":              "unix://:p%40ss@/run/s@1",
		"redis+sentinel://u:@a,b/name": "redis+sentinel://u:p%40ss@a,b/name",
	} {
		c := Config{urls: []setting{{value: url}}, password: "p@ss"}
		if _, err := parseRedis(c); err != nil || c.urls[0].value != want {
			t.Errorf("%s: got %s, %v, want %s", url, c.urls[0].value, err, want)
		}
	}
}

func TestIgnoredConfigFileIsNoticed(t *testing.T) {
	own, other := filepath.Join(t.TempDir(), configFileName), filepath.Join(t.TempDir(), configFileName)
	t.Setenv("HOME", t.TempDir())
	for path, want := range map[string]string{own: "", other: other} {
		if err := errors.Join(os.WriteFile(own, nil, 0o600), os.WriteFile(other, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		t.Setenv("XDG_CONFIG_HOME", filepath.Dir(path))
		if got := findIgnoredConfigFile([]string{own}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
