package redis_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// A server that fails once is logged at once, and so is its return. One that flaps gets one
// line a minute, and is never said to be in use while it is not.
func TestServerThatFlapsIsOneLineAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text logs
		told := 0
		note, end := redis.LogNodes(slog.New(slog.NewTextHandler(&text, nil)), func(backend.NodeState) { told++ })
		defer end()
		lines := func() int { return strings.Count(text.String(), "\n") }
		note(backend.NodeState{Name: "a", Aside: true, Err: errors.New("refused")})
		note(backend.NodeState{Name: "a"})
		if lines() != 2 || !strings.Contains(text.String(), "set aside") || !strings.Contains(text.String(), "in use again") {
			t.Errorf("after one failure the log has: %s", text.String())
		}
		const minutes = 10
		for range minutes * 60 {
			time.Sleep(500 * time.Millisecond)
			note(backend.NodeState{Name: "a", Aside: true})
			if all := strings.Split(strings.TrimSpace(text.String()), "\n"); !strings.Contains(all[len(all)-1], "set aside") {
				t.Fatalf("it is set aside, and the log ends with %s", all[len(all)-1])
			}
			time.Sleep(500 * time.Millisecond)
			note(backend.NodeState{Name: "a"})
		}
		if got := lines() - 2; got < minutes-1 || got > minutes {
			t.Errorf("%d lines in %d minutes: %s", got, minutes, text.String())
		}
		note(backend.NodeState{Name: "a", Aside: true})
		time.Sleep(time.Minute)
		synctest.Wait() // the last line is due in this instant too
		if all := strings.Split(strings.TrimSpace(text.String()), "\n"); !strings.Contains(all[len(all)-1], "set aside") {
			t.Errorf("it is set aside, and the log ends with %s", all[len(all)-1])
		}
		note(backend.NodeState{Name: "a"})
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if all := strings.Split(strings.TrimSpace(text.String()), "\n"); !strings.Contains(all[len(all)-1], "in use again") {
			t.Errorf("it has been in use for two minutes, and the log ends with %s", all[len(all)-1])
		}
		if want := 4 + 2*60*minutes; told != want {
			t.Errorf("the caller was told of %d changes, want %d", told, want)
		}
	})
}
