package backends

import (
	"strings"
	"testing"
)

func TestHintIsAboutTheRefusedPasswordInUse(t *testing.T) {
	const refusal = "WRONGPASS"
	for _, c := range []struct{ url, variable, message, want string }{
		{"redis://h", "DMUTEX_PASSWORD='secret'", refusal, "DMUTEX_PASSWORD begins or ends with a quote"},
		{"redis://h", "DMUTEX_PASSWORD='secret'", "connection refused", ""},
		{"redis://h", "DMUTEX_PASSWORD=sec 'ret", refusal, ""},
		{"redis://:secret@h", "DMUTEX_PASSWORD='secret'", refusal, ""},
		{"redis://:secret%20@h", "DMUTEX_PASSWORD=secret", refusal, "DMUTEX_BACKEND begins or ends with white space"},
		{"postgres://h/x?password='secret'", "PGPASSWORD=secret", refusal, "DMUTEX_BACKEND begins or ends with a quote"},
		{"etcd://h", "ETCDCTL_USER=root:secret ", refusal, "ETCDCTL_USER begins or ends with white space"},
		{"postgres://h/x", "PGPASSWORD=secret\r", refusal, "PGPASSWORD begins or ends with white space"},
	} {
		isolateEnv(t, BackendVariable+"="+c.url, c.variable)
		config, err := Flags{}.Resolve(nil)
		got := config.PasswordHint(c.message)
		if err != nil || !strings.Contains(got, c.want) || (got == "") != (c.want == "") || strings.Contains(got, "secret") {
			t.Errorf("%s, %q: got %q and %v, want %q", c.url, c.variable, got, err, c.want)
		}
	}
}
