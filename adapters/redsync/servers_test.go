package redsync_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis"
)

// These tests are about the timing of requests. test/compat/dropin runs the scripts on real servers.

// server is a pool with one key that never expires. Like go-redis, it finishes a request whose
// context has ended.
type server struct {
	redis.Conn
	setTakes, releaseTakes time.Duration
	replyTakes             time.Duration // after SetNX has acted
	losesReplies           bool          // to SetNX

	mu    sync.Mutex
	value string
}

type pool struct{ *server }

func (p pool) Get(ctx context.Context) (redis.Conn, error) { return p.server, ctx.Err() }

func (*server) Close() error                 { return nil }
func (s *server) Get(string) (string, error) { return s.holder(), nil }

func (s *server) holder() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value
}

func (s *server) swap(old, next string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.value != old {
		return false
	}
	s.value = next
	return true
}

var errNoReply = errors.New("no reply")

func (s *server) SetNX(_, value string, _ time.Duration) (bool, error) {
	time.Sleep(s.setTakes)
	set := s.swap("", value)
	time.Sleep(s.replyTakes)
	if s.losesReplies {
		return false, errNoReply
	}
	return set, nil
}

func (s *server) Eval(script *redis.Script, keyAndArgs ...any) (any, error) {
	if !strings.Contains(script.Src, "DEL") {
		return nil, errors.ErrUnsupported
	}
	time.Sleep(s.releaseTakes)
	if s.swap(keyAndArgs[1].(string), "") {
		return int64(1), nil
	}
	return int64(0), nil
}

// besideTwo returns a quorum of third and two healthy servers.
func besideTwo(third *server) *redsync.Redsync {
	return redsync.New(pool{&server{}}, pool{&server{}}, pool{third})
}

func mustLock(t *testing.T, m *redsync.Mutex) *redsync.Mutex {
	t.Helper()
	if err := m.Lock(); err != nil {
		t.Fatal(err)
	}
	return m
}

func mustUnlock(t *testing.T, m *redsync.Mutex) {
	t.Helper()
	if ok, err := m.Unlock(); !ok {
		t.Fatalf("unlock: %v", err)
	}
}

var sameValue = redsync.WithGenValueFunc(func() (string, error) { return "same", nil })

func TestSilentServerDelaysOneCallAndKeepsNoKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := &server{setTakes: time.Minute}
		rs, began := besideTwo(silent), time.Now()
		for range 100 {
			mustUnlock(t, mustLock(t, rs.NewMutex("k")))
		}
		if got, want := time.Since(began), 50*time.Millisecond; got != want {
			t.Errorf("100 cycles took %v, want %v", got, want)
		}
		time.Sleep(time.Hour)
		if silent.holder() != "" {
			t.Error("a late grant was not released")
		}
	})
}

func TestCallsWaitForAHealthyServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far := &server{setTakes: 10 * time.Millisecond, releaseTakes: 10 * time.Millisecond}
		m := mustLock(t, besideTwo(far).NewMutex("k"))
		if far.holder() != m.Value() {
			t.Error("Lock has returned before the last server had the key")
		}
		mustUnlock(t, m)
		if far.holder() != "" {
			t.Error("Unlock has returned before the last server was free")
		}
	})
}

func TestEqualValuesExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, losesReplies := range []bool{false, true} {
			s := &server{value: "same", losesReplies: losesReplies}
			err := redsync.New(pool{s}).NewMutex("k", sameValue).Lock()
			time.Sleep(time.Minute)
			if err == nil || s.holder() != "same" {
				t.Errorf("lost replies %v: got %v and the holder %q, want an error and no change", losesReplies, err, s.holder())
			}
		}
	})
}

func TestLateReleaseSparesTheNextHolderWithAnEqualValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &server{value: "stale", releaseTakes: time.Second}
		rs := besideTwo(slow)
		mustUnlock(t, mustLock(t, rs.NewMutex("k", sameValue)))
		slow.swap("stale", "")
		mustLock(t, rs.NewMutex("k", sameValue))
		time.Sleep(2 * time.Second)
		if slow.holder() != "same" {
			t.Error("the first holder has deleted a key of the second")
		}
	})
}

func TestTryWithoutAReplyIsUndoneAfterItsContextHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{setTakes: 2 * time.Second, losesReplies: true}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := redsync.New(pool{s}).NewMutex("k").TryLockContext(ctx)
		synctest.Wait()
		if !errors.Is(err, errNoReply) || s.holder() != "" {
			t.Errorf("got %v and the holder %q, want %v and a free key", err, s.holder(), errNoReply)
		}
	})
}

func TestLateUndoSparesTheNextHolderWithAnEqualValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fast, busy := &server{}, &server{value: "another"}
		rs := redsync.New(pool{fast}, pool{busy}, pool{&server{setTakes: time.Minute}})
		go func() { _ = rs.NewMutex("k", sameValue).TryLock() }() // waits for the third server
		time.Sleep(55 * time.Second)
		fast.swap("same", "") // both keys have expired
		busy.swap("another", "")
		mustLock(t, rs.NewMutex("k", sameValue))
		time.Sleep(6 * time.Second)
		if fast.holder() != "same" {
			t.Error("the failed try has deleted a key of the holder")
		}
		time.Sleep(time.Hour) // for the requests to the third server
	})
}

func TestLateGrantIsNoRightToDeleteAnEqualValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &server{replyTakes: time.Minute}
		rs := besideTwo(slow)
		mustUnlock(t, mustLock(t, rs.NewMutex("k", sameValue)))
		time.Sleep(55 * time.Second)
		slow.swap("same", "") // it has expired
		mustLock(t, rs.NewMutex("k", sameValue))
		time.Sleep(time.Hour)
		if slow.holder() != "same" {
			t.Error("the first holder has deleted a key of the second")
		}
	})
}

func TestProgramGivesANewValueOnlyAfterAnUndo(t *testing.T) {
	for holderOfThird, want := range map[string]string{"another": "1", "": "2"} {
		synctest.Test(t, func(t *testing.T) {
			all := []*server{{value: "another"}, {value: "another"}, {value: holderOfThird}}
			time.AfterFunc(time.Millisecond, func() { // between the first two tries
				for _, s := range all {
					s.swap("another", "")
				}
			})
			calls := 0
			counting := redsync.WithGenValueFunc(func() (string, error) {
				calls++
				return strconv.Itoa(calls), nil
			})
			m := mustLock(t, redsync.New(pool{all[0]}, pool{all[1]}, pool{all[2]}).NewMutex("k", counting))
			if m.Value() != want || all[2].holder() != want {
				t.Errorf("got the value %q and the stored value %q, want %q", m.Value(), all[2].holder(), want)
			}
		})
	}
}
