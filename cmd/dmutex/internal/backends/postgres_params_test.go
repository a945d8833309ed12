package backends

import (
	"fmt"
	"strings"
	"testing"
)

func TestParametersOfLibpqAreHonoured(t *testing.T) {
	isolateEnv(t, "PGPORT=5", "PGUSER=u")
	for query, want := range map[string]string{ // never dialled
		"//a?keepalives=1&gssencmode=prefer&sslmode=disable":       "u dmutex a:5",
		"//a?fallback_application_name=cron&sslmode=disable":       "u cron a:5",
		"//a?fallback_application_name=cron&application_name=mine": "u mine a:5/a,0-0 a:5",
		"//a:6,b/x?user=ann@example.org&sslmode=disable":           "ann@example.org dmutex a:6 b:5432",
		"//a,b?hostaddr=::1,&sslmode=verify-full":                  "u dmutex ::1:5432/a,0-0 b:5432/b,0-0",
		"//a:6,a:7?hostaddr=::1,::2":                               "u dmutex ::1:6/a,0-0 ::1:6 ::2:7/a,0-0 ::2:7",
		"//?hostaddr=::1&sslmode=disable":                          "u dmutex ::1:5",
		"//a?sslmode=require&ssl_min_protocol_version=TLSv1.3":     "u dmutex a:5/a,304-0",
		"//a?sslmode=require&ssl_max_protocol_version=tlsv1.2":     "u dmutex a:5/a,0-303",
	} {
		c, err := newConfig([]setting{{"postgres:" + query, "test"}})
		if err != nil {
			t.Fatal(err)
		}
		if hasPassword(c.urls[0].value) {
			t.Errorf("%s is taken for a URL with a password", query)
		}
		l, err := c.parseURL()
		if err != nil {
			t.Fatal(err)
		}
		server, err := newPostgresServer(l, c)
		if err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		config := server.currentConfig()
		got := []string{config.User, config.RuntimeParams["application_name"]}
		for _, h := range postgresHosts(&config.Config) {
			got = append(got, fmt.Sprintf("%s:%d", h.Host, h.Port))
			if c := h.TLSConfig; c != nil {
				got[len(got)-1] += fmt.Sprintf("/%s,%x-%x", c.ServerName, c.MinVersion, c.MaxVersion)
			}
		}
		if strings.Join(got, " ") != want || len(config.RuntimeParams) != 1 {
			t.Errorf("%s: got %q and the settings %v, want %q and only the application's name", query, got, config.RuntimeParams, want)
		}
	}
}
