//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func writeConfig(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "dmutex.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil { // unlike WriteFile, Chmod ignores the umask
		t.Fatal(err)
	}
	return path
}

func TestConfigFileSaysWhereTheLocksAre(t *testing.T) {
	t.Parallel()
	addr := startRedis(t).Addr
	good := "# ours\n\nbackend = redis://" + addr + "\n"
	secret := "backend = redis://app:secret@" + addr + "\n"
	for name, c := range map[string]struct {
		text   string
		mode   os.FileMode
		code   int
		stderr string
	}{
		"public":                      {text: good, mode: 0o644, code: 0, stderr: ""},
		"changeable by its group":     {text: good, mode: 0o664, code: 64, stderr: "chmod go-w /"},
		"changeable by all":           {text: good, mode: 0o602, code: 64, stderr: "chmod go-w /"},
		"a password":                  {text: secret, mode: 0o640, code: 69, stderr: "WRONGPASS"},
		"a password for all":          {text: secret, mode: 0o644, code: 64, stderr: "or move the password to DMUTEX_PASSWORD or --password-file"},
		"empty":                       {text: "# backend = \n", mode: 0o600, code: 64, stderr: "names no backend"},
		"another setting":             {text: "# ours\nserver = h\n", mode: 0o600, code: 64, stderr: "dmutex.conf:2: unknown setting"},
		"without =":                   {text: "redis://" + addr, mode: 0o600, code: 64, stderr: "dmutex.conf:1: a line has a name, = and a value"},
		"an unknown scheme":           {text: good + "backend = ftp://h\n", mode: 0o600, code: 64, stderr: "begins with one of"},
		"the same server in a quorum": {text: good + good, mode: 0o600, code: 64, stderr: "dmutex.conf:3: the list of servers is invalid"},
	} {
		t.Run(name, func(t *testing.T) {
			startDmutex(t, "run", "--config", writeConfig(t, c.text, c.mode), "a", "--", "true").wantExit(c.code, c.stderr)
		})
	}
	startDmutex(t, "run", "--config", "/no/such.conf", "a", "--", "true").wantExit(64, "no such file")
}

func TestEnvironmentSaysWhereTheLocksAre(t *testing.T) {
	t.Parallel()
	addr := startRedis(t).Addr
	startWithEnv(t, []string{"PATH=/bin", "DMUTEX_BACKEND= redis://" + addr + " "}, "run", "a", "--", "true").wantExit(0, "")
	startWithEnv(t, []string{"PATH=/bin", "DMUTEX_BACKEND=redis://app:secret@" + addr}, "run", "a", "--", "true").wantExit(69, "WRONGPASS")
	startWithEnv(t, []string{"PATH=/bin", "DMUTEX_BACKEND=ftp://h"}, "run", "a", "--", "true").wantExit(64, "begins with one of")
	for _, end := range []string{",", ";"} {
		startWithEnv(t, []string{"PATH=/bin", "DMUTEX_BACKEND=file://" + t.TempDir() + "/a" + end}, "run", "a", "--", "true").wantExit(64, "name ends with "+end)
	}
	startWithEnv(t, []string{"PATH=/bin", "DMUTEX_BACKEND= "}, "run", "a", "--", "true").wantExit(64, "DMUTEX_BACKEND: it is blank")
}

func TestMisspeltSettingsAreReported(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	for _, name := range []string{"DMUTEX_MOVETO", "dmutex_move_to"} {
		startWithEnv(t, []string{"PATH=/bin", name + "=x"}, "run", "--backend", url, "a", "--", "true").wantExit(0, name+" has no effect")
	}
	// dmutex warns neither of a script's own variables nor of the variables that it gives to a job.
	startWithEnv(t, []string{"PATH=/bin", "DMUTEX_OPTIONS=-n"}, "run", "--backend", url, "a", "--", "true").wantExit(0, "")
	startDmutex(t, "run", "--backend", url, "--slots", "2", "a", "--", dmutexPath, "run", "--backend", url, "b", "--", "true").wantExit(0, "")
	startDmutex(t, "run", "--config", writeConfig(t, "backend = "+url+"\nmoveto = "+url, 0o600), "a", "--", "true").wantExit(64, "unknown setting")
}

func TestBackendFlagAcceptsAURLWithSeveralHosts(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	addr := redistest.StartCluster(t, f, 2, 0).DeclareNew().Owner("a").Addr
	startDmutex(t, "run", "--backend", "redis+cluster://"+addr+","+strings.Replace(addr, "127.0.0.1", "localhost", 1), "a", "--", "true").wantExit(0, "")
}

func TestPasswordCanBeGivenOutsideTheURL(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := startRedis(t)
	const password = `a/b#c?d@e:f%g +"`
	if err := s.Client().ACLSetUser(t.Context(), "app", "on", ">"+password, "~*", "&*", "+@all").Err(); err != nil {
		t.Fatal(err)
	}
	url := "redis://app@" + s.Addr + "/0"
	file := writeConfig(t, password+"\r\n", 0o444)
	for _, c := range []struct {
		variable string
		flags    []string
	}{
		{password, []string{"--backend", url}},
		{"wrong", []string{"--backend", url, "--password-file", file}},
		{"wrong", []string{"--config", writeConfig(t, "backend = "+url+"\npassword = '"+password+"'", 0o600)}},
		{"", []string{"--config", writeConfig(t, "backend = "+url+"\npassword-file = "+file, 0o644)}},
	} {
		startWithEnv(t, []string{"PATH=/bin", "DMUTEX_PASSWORD=" + c.variable}, runArgs(c.flags, "a", "--", "true")...).wantExit(0, "")
	}
	startWithEnv(t, []string{"PATH=/bin", "DMUTEX_PASSWORD=wrong"}, "run", "--backend", url, "a", "--", "true").wantExit(69, "WRONGPASS")
}

func TestTLSWorksWithAPrivateCAAndClientCertificate(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	ca := redistest.NewCA(t)
	s, port := redistest.StartTLS(t, redistest.Flavours()[0], ca, "--tls-auth-clients", "yes")
	s.DeclareNew()
	// The server's certificate is good for clients too.
	files := s.Client().ConfigGet(t.Context(), "tls-*-file").Val()
	cert, key, url := files["tls-cert-file"], files["tls-key-file"], "rediss://127.0.0.1:"+port
	try := func(flags ...string) *process {
		return startDmutex(t, runArgs(flags, "--patience", "0", "a", "--", "true")...)
	}
	try("--backend", url).wantExit(69, "name the authority with --cacert")
	try("--backend", url, "--cacert", ca.File).wantExit(69, "name one with --cert and --key")
	try("--backend", url, "--cacert", ca.File, "--cert", cert, "--key", key).wantExit(0, "")
	try("--backend", url, "--cacert", key).wantExit(64, "contains no certificate")
	try("--backend", url, "--cert", cert).wantExit(64, "its unencrypted key")
	try("--backend", url, "--key", key).wantExit(64, "a key needs its certificate")
	try(append(backendFlags(s), "--cacert", ca.File)...).wantExit(64, "the URL does not use TLS")

	config := writeConfig(t, "backend = "+url+"\ncacert = "+ca.File+"\ncert = "+cert+"\nkey = "+key, 0o644)
	try("--config", config).wantExit(0, "")
	wantLines(t, runDoctor(t, 0, "--config", config), `\S+ +(healthy|AT RISK) +(answers in|takes)`, "locks +healthy")
}
