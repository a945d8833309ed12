package backends

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// isolateEnv replaces the environment with the given variables and an empty home folder. The tests
// need no isolation from the network, since Resolve sends no requests.
func isolateEnv(t *testing.T, env ...string) (home string) {
	home = t.TempDir()
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); name != "" {
			t.Setenv(name, "") // makes t restore the variable after the test
			os.Unsetenv(name)
		}
	}
	for _, pair := range append([]string{"HOME=" + home, "KUBECONFIG=" + filepath.Join(home, "kubeconfig"), "AWS_EC2_METADATA_DISABLED=true"}, env...) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
	return home
}

func TestBadURLsAreRefusedWithoutRevealingPasswords(t *testing.T) {
	isolateEnv(t)
	for url, want := range map[string]string{
		"postgres://a/x postgres://b/x":               "URL 2: postgres:// takes one URL",
		"postgres://a/x mysql://b/x":                  "postgres:// and mysql:// can't be used together",
		"postgres:a":                                  "begins with one of",
		"postgres://u:1/secret@h/x":                   "an @ after its host",
		"postgres://u:p@secret?@h/x":                  "an @ after its host",
		"postgres://u:secret#@h/x":                    "write %23",
		"postgres://u:secret%zz@h/x":                  "no valid escape",
		"postgres://u:secret@h/x%00":                  "no valid escape",
		"postgres://u:secret@h\u200b/x":               "invisible character",
		"postgres://u:secret@h:port/x":                "invalid port",
		"postgres://u:secret/x":                       "invalid port",
		"postgres://h/x?password=a&secret":            "no name or no value",
		"postgres://h/x?table=":                       "no name or no value",
		"postgres://h/x?table=a&table=b":              "twice",
		"postgres://h/x?table=a;b":                    `the table is "a;b"`,
		"postgres://h/x?sslpassword=secret&sslmode=x": "sslmode is invalid",
		"postgres://u:1?a=secret@h/x":                 "an @ after its host",
		"postgres://h/x?gssencmode=require":           "can't encrypt with GSSAPI",
		"postgres://h/x?sslcrl=revoked.pem":           "can't honour the parameter sslcrl",
		"postgres://h/x?hostaddr=name":                "an IP address for each host",
		"postgres://a,b/x?hostaddr=::1":               "an IP address for each host",
		"postgres://h?ssl_min_protocol_version=1.3":   "are a range within",
		"mysql://u:secret@h":                          "one database",
		"mysql://u:secret/x":                          "one host",
		"mysql://u:secret@tcp(h:3306)/x":              "one host",
		"mysql://u@a,b/x":                             "one host",
		"mysql://u@h:65536/x":                         "one host",
		"mysql:///x":                                  "one host",
		"mysql://h/x?socket=/s":                       "both a host and a socket",
		"mysql://h/x?password=secret":                 "unknown parameter: mysql takes table, socket",
		"mysql://h/x?ssl-mode=on":                     "ssl-mode is DISABLED",
		"mysql://h/x?rejectReadOnly=yes":              "true or false",
		"sqlite:":                                     "names no file",
		"sqlite::memory:":                             "names no file",
		"sqlite:/var/":                                "names no file",
		"sqlite://locks.db":                           "has no host",
		"sqlite:~/locks.db":                           "not expanded",
		"sqlite:a?mode=memory":                        "unknown parameter",
		"kubernetes://":                               "has to name a namespace",
		"kubernetes://u:secret@ns":                    "has to name a namespace",
		"kubernetes://u:secret":                       "has to name a namespace",
		"kubernetes://ns/x":                           "has to name a namespace",
		"kubernetes://ns":                             "nothing names a cluster",
		"kubernetes://ns?token=secret":                "unknown parameter",
		"kubernetes://ns?kubeconfig=missing":          "no such file",
		"kubernetes://ns?context=a@b":                 `context "a@b" does not exist`,
		"etcd://":                                     "ETCDCTL_ENDPOINTS is not set",
		"etcd://a,,b":                                 "host or host:port",
		"etcd://u:secret/x":                           "host or host:port",
		"etcd://u@a":                                  "the user has no password",
		"etcd://:secret@a":                            "a password and no user",
		"etcd://a?password=secret":                    "unknown parameter: etcd takes clock-tokens",
		"s3://":                                       "has to name a bucket",
		"s3://host:9000/bucket":                       "has to name a bucket",
		"s3://id:secret@bucket":                       "takes no credentials",
		"s3://id:secret/key@bucket":                   "an @ after its host",
		"s3://bucket":                                 "set AWS_REGION",
		"s3://bucket//a?region=r":                     "the prefix begins with a slash",
		"s3://bucket?region=r&sse-kms-key-id=k":       "sse is AES256, aws:kms",
		"s3://bucket?profile=missing":                 "failed to get shared config profile",
		"s3://bucket?endpoint=host:9000":              "not like https://host:port",
		"s3://bucket?endpoint=http://u:secret@h":      "not like https://host:port",
		"redis://":                                    "has no host",
		"redis://:6379":                               "has no host",
		"rediss://:secret@:6379/0":                    "has no host",
		"redis://a redis:///0":                        "URL 2: the URL has no host",
		"mysql://u@:3306/x":                           "one host",
		"etcd://:2379":                                "host or host:port",
		"s3://bucket?endpoint=http://:9000":           "not like https://host:port",
		`sqlite:/var/locks.db"`:                       `the quote ": delete that, or write it as %22`,
		`sqlite:'locks.db?table=t`:                    "the quote '",
		`sqlite:/var/"locks.db`:                       `the quote "`,
		`file:///var/locks"/`:                         `the quote "`,
		`etcd://h/locks"`:                             `the quote "`,
		"s3://bucket/locks”?region=r":                 "the quote ”",
		"file:///var/locks”":                          "the quote ”",
		"sqlite:a,sqlite:b":                           "takes one URL",
	} {
		t.Setenv(BackendVariable, url)
		_, err := Flags{}.Resolve(nil)
		if _, ok := errors.AsType[*Error](err); !ok || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want a mistake with %q and without the password", url, err, want)
		}
	}
}

// A mistyped separator or parameter name would drop the parameter or select different locks, so it
// must be rejected.
func TestNoParameterIsDroppedInSilence(t *testing.T) {
	isolateEnv(t, "AWS_REGION=r")
	for _, c := range []struct{ path, other, param string }{
		{"postgres://h/x", "application_name=app", "sslmode=require"},
		{"postgres://h/x", "options=-c search_path=app", "table=locks"},
		{"mysql://u@localhost/x", "socket=/s", "ssl-mode=REQUIRED"},
		{"sqlite:locks.db", "", "table=locks"},
		{"etcd://h/team", "", "clock-tokens=false"},
		{"s3://bucket/team", "endpoint=https://h/", "sse=AES256"},
		{"s3://bucket/team", "region=r", "path-style=true"},
	} {
		// Map each beginning of the URL to the separator that should follow it.
		before := map[string]string{c.path: "?"}
		if c.other != "" {
			before[c.path+"?"+c.other] = "&"
		}
		for start, right := range before {
			for _, separator := range []string{"?", "&", ";", ",", " ", "&amp;", "#"} {
				for _, param := range []string{c.param, strings.ToUpper(c.param), strings.ReplaceAll(c.param, "-", "_")} {
					url := start + separator + param
					_, err := Flags{URLs: []string{url}}.Resolve(nil)
					isRight := separator == right && param == c.param
					// Resolve may accept a misspelt PostgreSQL parameter, since the server refuses
					// it later. test/stores/command tests that refusal.
					serverRefuses := strings.HasPrefix(url, "postgres") && strings.HasPrefix(separator, right)
					if isRight && err != nil || !isRight && !serverRefuses && err == nil {
						t.Errorf("%s: got the error %v", url, err)
					}
				}
			}
		}
	}
}

// Each wrong URL gets advice, and is accepted once it is corrected as advised.
func TestAdviceOnURLsWorks(t *testing.T) {
	isolateEnv(t)
	for _, c := range []struct{ wrong, advice, right string }{ // $1 is the fix that the advice suggests
		{"etcd://", `write (\S+)`, "$1"},
		{"mysql://h", `write (\S+)`, "$1"},
		{"mysql://a,b/x", `write (\S+)`, "$1"},
		{"sqlite:", `write (\S+)`, "$1"},
		{"sqlite://locks.db", `write (\S+)`, "$1"},
		{"file://h/a", `write (\S+),`, "$1"},
		{"file:///a#b", `write (%..)`, "file:///a${1}b"},
		{"file:///a;", `write it as (%..)`, "file:///a$1"},
		{"sqlite:a#b", `write (%..)`, "sqlite:a${1}b"},
		{"sqlite:100%", `write it as (%..)`, "sqlite:100$1"},
		{"sqlite:a,table=b", `write its = as (%..)`, "sqlite:a,table${1}b"},
		{"etcd://h:1/a@b", `write it as (%..)`, "etcd://h:1/a${1}b"},
		{"s3://bucket", `add (\S+) to the URL`, "s3://bucket${1}eu-west-1"},
		{"s3://h:9000/bucket", `write (\S+), .* as (\S+):port`, "$1$2:9000"},
		{"postgres://h/x?gssencmode=require", `use (\w+)`, "postgres://h/x?$1=require"},
	} {
		_, err := Flags{URLs: []string{c.wrong}}.Resolve(nil)
		advice := regexp.MustCompile(c.advice)
		found := advice.FindString(fmt.Sprint(err))
		if found == "" {
			t.Errorf("%s: got %v, want the advice %s", c.wrong, err, c.advice)
			continue
		}
		right := advice.ReplaceAllString(found, c.right)
		if _, err := (Flags{URLs: []string{right}}).Resolve(nil); err != nil {
			t.Errorf("%s, as advised for %s: %v", right, c.wrong, err)
		}
	}
}

func TestURLOfS3SetsRegionAndPathStyle(t *testing.T) {
	isolateEnv(t, "AWS_REGION=ours", "AWS_ENDPOINT_URL=https://all", "AWS_ENDPOINT_URL_S3=https://s3")
	for query, want := range map[string]string{
		"":                    "ours https://s3 true",
		"?region=other":       "other https://s3 true",
		"?path-style=false":   "ours https://s3 false",
		"?endpoint=https://h": "ours https://h true",
	} {
		c, err := Flags{URLs: []string{"s3://bucket" + query}}.Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}
		o := c.target.(s3Target).client.Options()
		if got := fmt.Sprintf("%s %s %v", o.Region, *o.BaseEndpoint, o.UsePathStyle); got != want {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}
}

func TestPasswordOnACommandLineIsRefused(t *testing.T) {
	isolateEnv(t)
	for _, url := range []string{
		"postgres://u:p@h/x", "postgres://u:p@a:1,b:2/x", "mysql://u:p@h/x", "etcd://u:p@a:1,b:2",
		"postgres://h/x?password=p", "postgres://h/x?pass%77ord=p", "postgres://a:1,b:2/x?table=t&ssl%70assword=p",
		"redis+sentinel://h/name?sentinel_pass%77ord=p", "redis+sentinel://h/name?a=%zz&sentinel_pass%77ord=p",
		"postgres://h/x?password%20=p", "postgres://h/x?password =p", "redis://h?PASSWORD+=p",
	} {
		if _, err := (Flags{URLs: []string{url}}).Resolve(nil); err == nil || !strings.Contains(err.Error(), "can read a password") {
			t.Errorf("%s: got %v", url, err)
		}
	}
	for _, url := range []string{"mysql://u@h/x?allowCleartextPasswords=true", "postgres://h/x?table=password_locks", "postgres://h/x?require_auth=password"} {
		if _, err := (Flags{URLs: []string{url}}).Resolve(nil); err != nil {
			t.Errorf("%s has no password, but got %v", url, err)
		}
	}
}

func TestDatabasesAreNamedByTheirAddresses(t *testing.T) {
	home := isolateEnv(t, "PGPORT=6432")
	for url, want := range map[string]string{
		"POSTGRES://u:p@a/x":           "a:6432",
		"postgres://u:p@ss@a:1,b:2/x":  "a:1,b:2",
		"postgres://[::1]:1?user=app":  "[::1]:1", // never dialled
		"postgres:///x?host=/run/pg":   "/run/pg:6432",
		"mysql://u:p@[::1]/x":          "[::1]:3306", // never dialled
		"mysql://u@/x?socket=/run/my":  "/run/my",
		"sqlite:" + home + "/a+b%3F.c": filepath.Join(home, "a+b?.c"),
	} {
		t.Setenv(BackendVariable, url)
		if c, err := (Flags{}).Resolve(nil); err != nil || c.target.(*sqlTarget).name != want {
			t.Errorf("%s: got %+v, %v, want %s", url, c.target, err, want)
		}
	}
}

func TestUnresponsivePostgreSQLHostIsSkipped(t *testing.T) {
	if testing.Short() {
		t.Skip("not checked with -short")
	}
	var hosts [2]net.Listener
	for i := range hosts {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		hosts[i] = l
	}
	isolateEnv(t)
	c, err := Flags{URLs: []string{fmt.Sprintf("postgres://u@%s,%s/x", hosts[0].Addr(), hosts[1].Addr())}}.Resolve(nil)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	go func() {
		if conn, err := hosts[1].Accept(); err == nil {
			cancel()
			conn.Close()
		}
	}()
	_, err = c.target.(*sqlTarget).connector.Connect(ctx)
	// Wait for the second host to cancel ctx, since its Accept may return only after Connect has
	// given up.
	if <-ctx.Done(); ctx.Err() != context.Canceled {
		t.Errorf("the second host was not tried: %v", err)
	}
}

func TestEtcdctlsVariablesFillInTheURL(t *testing.T) {
	for _, c := range []struct {
		url  string
		env  []string
		want string // user, password, endpoints, TLS
	}{
		{"etcd://a,b:1", []string{"ETCDCTL_ENDPOINTS=https://c"}, "  [a:2379 b:1] false"},
		{"etcds://a", []string{"DMUTEX_PASSWORD=unused"}, "  [a:2379] true"},
		{"etcd://", []string{"ETCDCTL_ENDPOINTS=https://c:1, d", "ETCDCTL_USER=u:p:q"}, "u p:q [c:1 d:2379] true"},
		{"etcd://", []string{"ETCDCTL_ENDPOINTS=http://c/", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true"}, "  [c:2379] false"},
		{"etcd://me@a", []string{"ETCDCTL_USER=u:p", "ETCDCTL_PASSWORD=q"}, "me q [a:2379] false"},
		{"etcd://me@a", []string{"ETCDCTL_PASSWORD=q", "DMUTEX_PASSWORD=own"}, "me own [a:2379] false"},
	} {
		isolateEnv(t, c.env...)
		config, err := Flags{URLs: []string{c.url}}.Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}
		e := config.target.(*etcdTarget).config
		if got := fmt.Sprintf("%s %s %v %v", e.Username, e.Password, e.Endpoints, e.TLS != nil); got != c.want {
			t.Errorf("%s with %s: got %q, want %q", c.url, c.env, got, c.want)
		}
	}
}

func TestBadKubeconfigRevealsNoToken(t *testing.T) {
	home := isolateEnv(t)
	for text, want := range map[string]string{
		"users: [{name: a, user: {token: secret}}, {name: a}]": `duplicate name "a"`,
		"users: [{name: a, user: {token: *secret}}]":           "wrong format",
		"users:\n- name: a\n  user: token: secret":             "yaml: line 3",
	} {
		if err := os.WriteFile(filepath.Join(home, "kubeconfig"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Flags{URLs: []string{"kubernetes://locks"}}.Resolve(nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want %q and no token", text, err, want)
		}
	}
}
