package command

import (
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var (
	dmutexHolder  = &backend.Holder{Host: "web-1", PID: 7, Process: "dmutex", Label: "report", Since: time.Date(2026, 3, 1, 9, 0, 0, 0, time.Local)}
	foreignHolder = &backend.Holder{Label: "old-pod"}
)

func TestStatusAndListDescribeEachLockState(t *testing.T) {
	const by, term = "report (process 7) on web-1 since 2026-03-01 09:00:00", 9 * time.Second
	identities := map[string]string{}
	for _, c := range []struct {
		seen         backend.Inspection
		line, listed string
	}{
		{backend.Inspection{Held: true, Token: 5, Left: term, Waiting: -1}, "held, for another 9s unless renewed", "held - 9s - 5 -"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Waiting: 2, Holder: dmutexHolder}, "held, by " + by + ", for another 9s unless renewed, while 2 wait", "9s 2 5 report (process 7) on web-1"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Holder: dmutexHolder, Revoked: true}, "held, by " + by + ", for another 9s, revoked", "a revoked"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Holder: dmutexHolder, Parked: true}, "held, by " + by + ", for another 9s, parked", "a parked"},
		{backend.Inspection{Held: true, Left: term, Holder: foreignHolder}, "held, by old-pod, for another 9s unless renewed", "held - 9s 0 - old-pod\n"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Readers: 2}, "held, by 2 readers, for another 9s unless renewed", "a shared:2"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Readers: 1, Holder: dmutexHolder}, "held, by 1 reader: " + by + ", for another 9s unless renewed", "a shared:1"},
		{backend.Inspection{Held: true, Token: 5, Left: term, Readers: 3, Holder: dmutexHolder}, "held, by 3 readers, among them " + by + ", for another 9s unless renewed", "a shared:3"},
		{backend.Inspection{Held: true, Endless: true}, "held for ever: the key has no expiry, and must be deleted by hand once its holder is stopped", "held - endless"},
		{backend.Inspection{Token: 5, Leftovers: 2}, "free, but still parked on 2 nodes: dmutex revoke removes that", "a leftover"},
	} {
		s := newStatus("a", c.seen)
		if got := s.String(); got != c.line {
			t.Errorf(" got %s\nwant %s", got, c.line)
		}
		var table strings.Builder
		if err := printTable(&table, []lockStatus{s}); err != nil || !strings.Contains(strings.Join(strings.Fields(table.String()), " ")+"\n", c.listed) {
			t.Errorf("got\n%s(%v), want %q", &table, err, c.listed)
		}
		if other, same := identities[s.fingerprint()]; same {
			t.Errorf("watch would miss the change from %q to %q", other, c.line)
		}
		identities[s.fingerprint()] = c.line
	}
}

func TestAdviceOnAnUnrevocableLockIsToStopTheHolderFirst(t *testing.T) {
	for _, c := range []struct {
		lockStatus
		endsWithProcess bool
		want            string
	}{
		{
			lockStatus: lockStatus{}, endsWithProcess: false,
			want: "no token, like those of other libraries: stop its holder, and the lock ends with its term",
		},
		{lockStatus: lockStatus{Holder: foreignHolder}, endsWithProcess: false, want: "stop old-pod, and the lock ends with its term"},
		{
			lockStatus: lockStatus{Token: 5, Holder: dmutexHolder}, endsWithProcess: false,
			want: "does not support that: stop report (process 7) on web-1, and",
		},
		{lockStatus: lockStatus{Endless: true}, endsWithProcess: false, want: "first stop its holder, and only then delete the key"},
		{lockStatus: lockStatus{Token: 5}, endsWithProcess: true, want: "end its process"},
		{lockStatus: lockStatus{Token: 5, Holder: dmutexHolder}, endsWithProcess: true, want: "kill 7 on web-1"},
		{
			lockStatus: lockStatus{Token: 5, Holder: dmutexHolder, Readers: 3}, endsWithProcess: true,
			want: "kill 7 on web-1, and then each other of the 3 readers",
		},
	} {
		if got := c.cannotRevokeAdvice(c.endsWithProcess); !strings.Contains(got, c.want) || strings.Contains(got, "delete") != c.Endless {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
