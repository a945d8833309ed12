package command

import (
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var (
	ours    = &backend.Holder{Host: "web-1", PID: 7, Process: "dmutex", Label: "report", Since: time.Date(2026, 3, 1, 9, 0, 0, 0, time.Local)}
	foreign = &backend.Holder{Label: "old-pod"}
)

func TestEachStateIsDescribed(t *testing.T) {
	const by, term = "report (process 7) on web-1 since 2026-03-01 09:00:00", 9 * time.Second
	identities := map[string]string{}
	for _, c := range []struct {
		seen         backend.Inspection
		line, listed string
	}{
		{backend.Inspection{Held: true, Token: 5, Left: term, Waiting: -1}, "held, for another 9s unless renewed", "held - 9s - 5 -"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Waiting: 2, Holder: ours}, "held, by " + by + ", for another 9s unless renewed, while 2 wait", "9s 2 5 report (process 7) on web-1"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Holder: ours, Revoked: true}, "held, by " + by + ", for another 9s, revoked", "a revoked"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Holder: ours, Parked: true}, "held, by " + by + ", for another 9s, parked", "a parked"},
		{backend.Inspection{Held: true, Left: term, Holder: foreign}, "held, by old-pod, for another 9s unless renewed", "held - 9s 0 - old-pod\n"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Readers: 2}, "held, by 2 readers, for another 9s unless renewed", "a shared:2"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Readers: 1, Holder: ours}, "held, by 1 reader: " + by + ", for another 9s unless renewed", "a shared:1"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Readers: 3, Holder: ours}, "held, by 3 readers, among them " + by + ", for another 9s unless renewed", "a shared:3"},
		{backend.Inspection{Held: true, Endless: true}, "held for ever: the key has no expiry, and must be deleted by hand once its holder is stopped", "held - endless"},
		{backend.Inspection{Token: 5, Leftovers: 2}, "free, but still parked on 2 nodes: dmutex revoke removes that", "a leftover"},
	} {
		s := newStatus("a", c.seen)
		if got := s.String(); got != c.line {
			t.Errorf(" got %s\nwant %s", got, c.line)
		}
		var table strings.Builder
		if err := printTable(&table, []status{s}); err != nil || !strings.Contains(strings.Join(strings.Fields(table.String()), " ")+"\n", c.listed) {
			t.Errorf("got\n%s(%v), want %q", &table, err, c.listed)
		}
		if other, same := identities[s.identity()]; same {
			t.Errorf("watch would miss the change from %q to %q", other, c.line)
		}
		identities[s.identity()] = c.line
	}
}

func TestAdviceNeverLetsInASecondHolder(t *testing.T) {
	for _, c := range []struct {
		status
		files bool
		want  string
	}{
		{status{}, false, "no token, like those of other libraries: stop its holder, and the lock ends with its term"},
		{status{Holder: foreign}, false, "stop old-pod, and the lock ends with its term"},
		{status{Token: 5, Holder: ours}, false, "does not support that: stop report (process 7) on web-1, and"},
		{status{Endless: true}, false, "first stop its holder, and only then delete the key"},
		{status{Token: 5}, true, "end its process"},
		{status{Token: 5, Holder: ours}, true, "kill 7 on web-1"},
		{status{Token: 5, Holder: ours, Readers: 3}, true, "kill 7 on web-1, and then each other of the 3 readers"},
	} {
		if got := c.insteadOfRevoking(c.files); !strings.Contains(got, c.want) || strings.Contains(got, "delete") != c.Endless {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
