//go:build unix

package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestReadersShareALock(t *testing.T) {
	t.Parallel()
	flags := []string{"--backend", "file://" + t.TempDir()}
	var readers []*process
	for range 2 {
		file := filepath.Join(t.TempDir(), "token")
		readers = append(readers, startIn(t, []string{"PATH=/usr/bin:/bin", "DMUTEX_TOKEN=7"},
			run(flags, "-s", "a", "--", "sh", "-c", "echo ${DMUTEX_TOKEN-none} >"+file+"; exec sleep 600")...))
		if token := awaitFile(t, file); token != "none" {
			t.Errorf("a reader has the token %s", token)
		}
	}
	says(t, printed(t, append(flags, "status", "a")...), "a  held, by 2 readers")
	says(t, printed(t, append(flags, "list")...), "a +shared:2 ")
	says(t, printed(t, append(flags, "list", "--json")...), `.*"readers":2`)
	start(t, run(flags, "-n", "a", "--", "true")...).want(75, "")

	writer := start(t, run(flags, "a", "--", "sh", "-c", "exit 3")...)
	await(t, "refusal of a new reader", func() bool { return start(t, run(flags, "-s", "-n", "a", "--", "true")...).code() == 75 })
	readers[0].signal(syscall.SIGKILL)
	await(t, "end of a reader", func() bool { return strings.Contains(printed(t, append(flags, "status", "a")...), "by 1 reader") })
	readers[1].signal(syscall.SIGTERM)
	writer.want(3, "")

	start(t, run(flags, "-s", "--min-hold", "1m", "a", "--", "true")...).want(64, "choose one")
	start(t, run(flags, "-s", "--slots", "2", "a", "--", "true")...).want(64, "choose one")
}

func TestNestedReadersNeverWaitForThemselves(t *testing.T) {
	long(t)
	t.Parallel()
	env := []string{"PATH=/usr/bin:/bin", "DMUTEX_BACKEND=file://" + t.TempDir()}
	startIn(t, env, "run", "-s", "a", "--", program, "run", "-s", "a", "--", "true").want(0, "")
	startIn(t, env, "run", "-s", "a", "--", program, "run", "a", "--", "true").want(75, "would wait for itself")
	startIn(t, env, "run", "a", "--", program, "run", "-s", "a", "--", "true").want(75, "would wait for itself")

	// A writer comes between the outer reader and an inner one.
	begun := filepath.Join(t.TempDir(), "begun")
	outer := startIn(t, env, "run", "-s", "a", "--", "sh", "-c", "echo >"+begun+"; while "+program+" run -s a -- true; do :; done")
	awaitFile(t, begun)
	startIn(t, env, "run", "a", "--", "true").want(0, "")
	outer.want(0, "would wait for itself")
}
