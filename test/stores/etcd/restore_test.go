package etcd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

func TestTokensRiseAfterARestore(t *testing.T) {
	t.Parallel()
	data, backup := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "backup")
	c := etcdtest.Start(t, etcdtest.Options{Flags: []string{"--data-dir=" + data}})
	b := newBackend(t, c.Client(t), longTimeoutOptions)
	nextToken := func() backend.Token {
		var held backend.Lease
		want := newLease("key", longTTL)
		eventually(t, "the lock is granted", func() (err error) { held, err = b.Acquire(t.Context(), want); return err })
		must(t, b.Release(t.Context(), held))
		return held.Token
	}
	copyWhileStopped := func(to, from string) {
		c.Members[0].Kill()
		must(t, os.RemoveAll(to))
		must(t, os.CopyFS(to, os.DirFS(from)))
		c.Members[0].Restart(t)
		c.Members[0].Await(t)
	}

	last := nextToken()
	copyWhileStopped(backup, data)
	for range 10 {
		last = nextToken()
	}
	copyWhileStopped(data, backup)
	if next := nextToken(); next <= last {
		t.Errorf("got the token %d after %d", next, last)
	}
}

// A backend that was idle since before a snapshot sees no revision go back, but only an old offset.
func testTokensCatchUpWithTheClock(t *testing.T, s fixture) {
	first := mustAcquire(t, s.b, newLease("first", longTTL))
	_, err := s.client.Put(t.Context(), s.prefix+"offset", fmt.Sprintf("1:%016d", int64(first.Token)-time.Hour.Microseconds()))
	must(t, err)
	now := backend.Token(time.Now().UnixMicro())
	if next := mustAcquire(t, s.b, newLease("next", longTTL)); next.Token < now {
		t.Errorf("got the token %d, want at least the time, %d", next.Token, now)
	}
}
