//go:build unix

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestStatusSaysWhoHasALock(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	for kind, flags := range map[string][]string{"server": backendFlags(s), "files": {"--backend", "file://" + t.TempDir()}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			begun := filepath.Join(t.TempDir(), "begun")
			watch := startDmutex(t, append([]string{"watch"}, append(flags, "a")...)...)
			await(t, "first line of watch", func() bool { return watch.stdout.String() != "" })
			startDmutex(t, runArgs(flags, "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
			awaitFile(t, begun)
			var got struct {
				Name    string
				Held    bool
				Token   backend.Token
				Left_ms int
				Holder  *backend.Holder
			}
			await(t, "name of the holder", func() bool {
				p := startDmutex(t, append([]string{"status", "--json"}, append(flags, "a")...)...)
				p.wantExit(0, "")
				if err := json.Unmarshal([]byte(p.stdout.String()), &got); err != nil {
					t.Fatalf("%v: %s", err, &p.stdout)
				}
				return got.Holder != nil
			})
			if !got.Held || got.Name != "a" || got.Token == 0 || got.Left_ms < 1 || got.Left_ms > 30000 || got.Holder.Label != "sh" || got.Holder.PID < 2 {
				t.Errorf("%+v, held by %+v", got, got.Holder)
			}
			p := startDmutex(t, append([]string{"status"}, append(flags, "a", "b")...)...)
			p.wantExit(0, "")
			if out := p.stdout.String(); !strings.HasPrefix(out, "a  held, by sh (process ") || !strings.HasSuffix(out, "\nb  free\n") {
				t.Errorf("it says %q", out)
			}
			await(t, "news of watch", func() bool {
				out := watch.stdout.String()
				return regexp.MustCompile(`^\d\d:\d\d:\d\d  a  free\n\d\d:\d\d:\d\d  a  held`).MatchString(out) && strings.Contains(out, "by sh")
			})
		})
	}
	startDmutex(t, append([]string{"status"}, backendFlags(s)...)...).wantExit(64, "name a lock")
	startDmutex(t, "status", "--backend", "redis://"+redistest.Unused(t), "a").wantExit(69, "refused")
}

func TestRevokedLockStopsTheCommand(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), append([]string{"--ttl", "2s", "a"}, nestedShellsJob(file)...)...)...)
	pids := awaitShellPIDs(t, file)
	revoke := startDmutex(t, append([]string{"revoke"}, append(backendFlags(s), "a")...)...)
	revoke.wantExit(0, "")
	wantProcessesGone(t, pids) // the job must end before anyone else can get the lock
	if out := revoke.stdout.String(); !strings.HasPrefix(out, "a  revoked; it was held") {
		t.Errorf("it says %q", out)
	}
	p.wantExit(76, "was revoked, deleted on the server, or taken over")
	startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "true")...).wantExit(0, "")

	files := []string{"--backend", "file://" + t.TempDir()}
	startDmutex(t, runArgs(files, append([]string{"a"}, nestedShellsJob(file+"2")...)...)...)
	awaitShellPIDs(t, file+"2")
	await(t, "name of the holder", func() bool {
		p := startDmutex(t, append([]string{"revoke"}, append(files, "a")...)...)
		return p.awaitExitCode() == 64 && strings.Contains(p.stderr.String(), "ends with its process: kill ")
	})
}

// Programs parse the output, so each line must be JSON, even while the server is unavailable.
func TestRevokeAndWatchPrintJSON(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	proxy := redistest.NewProxy(t, s.Addr)
	watch := startDmutex(t, "watch", "--json", "--backend", "redis://"+proxy.Addr, "a")
	file := filepath.Join(t.TempDir(), "pid")
	startDmutex(t, runArgs(backendFlags(s), append([]string{"--ttl", "3s", "a"}, nestedShellsJob(file)...)...)...)
	awaitShellPIDs(t, file)
	for _, want := range []bool{true, false} {
		p := startDmutex(t, append([]string{"revoke", "--json"}, append(backendFlags(s), "a")...)...)
		p.wantExit(0, "")
		var got struct{ Revoked bool }
		if err := json.Unmarshal([]byte(p.stdout.String()), &got); err != nil || got.Revoked != want {
			t.Errorf("got %s (%v), want revoked: %v", &p.stdout, err, want)
		}
	}

	await(t, "first line of watch", func() bool { return watch.stdout.String() != "" })
	proxy.Refuse(true)
	proxy.Cut()
	await(t, "error of watch", func() bool { return strings.Contains(watch.stdout.String(), "unavailable") })
	for line := range strings.Lines(watch.stdout.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("watch printed %q, want JSON", line)
		}
	}
}

func TestOutputEscapesControlCharacters(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const name, escaped = "a\x1b[31m\n\u009b\u202eb", `a\x1b[31m\n\u009b\u202eb`
	job := filepath.Join(t.TempDir(), name)
	if err := os.Symlink("/bin/sh", job); err != nil {
		t.Fatal(err)
	}
	flags := []string{"--backend", "file://" + t.TempDir()}
	startDmutex(t, runArgs(flags, name, "--", job, "-c", "sleep 600")...)
	var line string
	await(t, "name of the holder", func() bool {
		line = outputOf(t, append(append([]string{"status"}, flags...), name)...)
		return strings.Contains(line, "process")
	})
	if !strings.HasPrefix(line, escaped+"  held, by "+escaped+" (") {
		t.Errorf("got %q", line)
	}
	for _, p := range []*process{
		startCommand(t, "status", flags, "--json", name), startCommand(t, "list", flags), startCommand(t, "list", flags, "--json"),
		startCommand(t, "run", flags, "b", "--", job+"-missing"),
	} {
		p.awaitExitCode()
		if out := p.stdout.String() + p.stderr.String(); !strings.Contains(out, `[31m\n`) || strings.ContainsAny(out, "\x1b\u009b\u202e") {
			t.Errorf("dmutex %q printed %q", p.Args[1:], out)
		}
	}
}

func TestWatchEndsWhenItsPipeCloses(t *testing.T) {
	t.Parallel()
	p := fakeHost{[]string{"PATH=/usr/bin:/bin"}}.startCronLine(t, dmutexPath+" watch --backend file://"+t.TempDir()+" a | head -n 1")
	p.wantExit(0, "")
	if out := p.stdout.String(); !strings.HasSuffix(out, "  a  free\n") {
		t.Errorf("got %q", out)
	}
}
