//go:build unix

package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/filelock"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func checkList(t *testing.T, flags []string) {
	for _, name := range []string{"job/b", "job/a", "other"} {
		startDmutex(t, runArgs(flags, "--label", "report", name, "--", "sleep", "600")...)
	}
	startDmutex(t, runArgs(flags, "job/over", "--", "true")...).wantExit(0, "")
	list := func(args ...string) string {
		p := startCommand(t, "list", flags, args...)
		p.wantExit(0, "")
		return p.stdout.String()
	}
	await(t, "three locks in the list", func() bool { return strings.Count(list("--json"), `"label":"report"`) == 3 })
	const rest = ` +held +\w+s +\d+s +[-0] +\d+ +report \(process \d+\) on \S+\n`
	if got := list("job/"); !regexp.MustCompile(`^NAME +STATE +AGE +LEFT +WAITING +TOKEN +HOLDER\njob/a` + rest + `job/b` + rest + `$`).MatchString(got) {
		t.Errorf("got\n%s", got)
	}
	if got := list("--json", "job*"); got != "" {
		t.Errorf("a prefix was read as a pattern: %s", got)
	}
}

func TestListShowsFileLocks(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	checkList(t, []string{"--backend", "file://" + t.TempDir()})
}

func TestListHidesInternalLocksUnlessAskedByExactName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := filelock.In(dir)
	defer b.Close(t.Context())
	for _, key := range []string{"a#0", "a#door", "a#n1", "a#n2", "a#turnstile"} {
		held, err := b.Acquire(t.Context(), backend.Lease{Key: key, Owner: "me", TTL: time.Hour})
		if err == nil {
			err = b.Describe(t.Context(), held, backend.Holder{Label: "report"})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for prefix, want := range map[string]string{"a": "a#0", "a#turnstile": "a#turnstile"} {
		got := outputOf(t, "list", "--backend", "file://"+dir, prefix)
		if names := regexp.MustCompile(`(?m)^a\S+`).FindAllString(got, -1); !slices.Equal(names, []string{want}) {
			t.Errorf("the list of %q has %q, want only %q", prefix, names, want)
		}
	}
}

func TestListShowsLocksOnServers(t *testing.T) {
	effort.Long(t, "list on a server, a quorum and a cluster; test/stores/command checks the first two")
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	checkList(t, backendFlags(startRedis(t)))
	checkList(t, backendFlags(newQuorum(t)...))
	checkList(t, []string{"--backend", "redis+cluster://" + redistest.StartCluster(t, f, 2, 0).DeclareNew().Owner("a").Addr})
}
