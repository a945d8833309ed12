//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/effort"
	"github.com/distmutex/distmutex/internal/redistest"
)

func checkList(t *testing.T, flags []string) {
	for _, name := range []string{"job/b", "job/a", "other"} {
		start(t, run(flags, "--label", "report", name, "--", "sleep", "600")...)
	}
	start(t, run(flags, "job/over", "--", "true")...).want(0, "")
	list := func(args ...string) string {
		p := verb(t, "list", flags, args...)
		p.want(0, "")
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

func TestListOfFileLocks(t *testing.T) {
	long(t)
	t.Parallel()
	checkList(t, []string{"--backend", "file://" + t.TempDir()})
}

func TestListOnServers(t *testing.T) {
	effort.Long(t, "list on a server, a quorum and a cluster; test/stores checks the first two")
	if ranApart(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	checkList(t, at(server(t)))
	checkList(t, at(newQuorum(t)...))
	checkList(t, []string{"--backend", "redis+cluster://" + redistest.StartCluster(t, f, 2, 0).Owner("a").Addr})
}
