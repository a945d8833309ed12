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

// These tests are about the timing of requests. test/compat/dropin runs the scripts on real
// servers.

// fakeServer is a server with one key that never expires. Like go-redis, it finishes a request
// whose context has ended.
type fakeServer struct {
	redis.Conn
	setDelay, releaseDelay time.Duration
	setReplyDelay          time.Duration
	losesSetReplies        bool

	mu    sync.Mutex
	value string
}

type fakePool struct{ *fakeServer }

func (p fakePool) Get(ctx context.Context) (redis.Conn, error) { return p.fakeServer, ctx.Err() }

func (*fakeServer) Close() error                 { return nil }
func (s *fakeServer) Get(string) (string, error) { return s.holder(), nil }

func (s *fakeServer) holder() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value
}

func (s *fakeServer) swap(old, next string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.value != old {
		return false
	}
	s.value = next
	return true
}

var errNoReply = errors.New("no reply")

func (s *fakeServer) SetNX(_, value string, _ time.Duration) (bool, error) {
	time.Sleep(s.setDelay)
	set := s.swap("", value)
	time.Sleep(s.setReplyDelay)
	if s.losesSetReplies {
		return false, errNoReply
	}
	return set, nil
}

func (s *fakeServer) Eval(script *redis.Script, keyAndArgs ...any) (any, error) {
	if !strings.Contains(script.Src, "DEL") {
		return nil, errors.ErrUnsupported
	}
	time.Sleep(s.releaseDelay)
	if s.swap(keyAndArgs[1].(string), "") {
		return int64(1), nil
	}
	return int64(0), nil
}

// newQuorumWith returns a quorum of two healthy servers and the given third server.
func newQuorumWith(third *fakeServer) *redsync.Redsync {
	return redsync.New(fakePool{&fakeServer{}}, fakePool{&fakeServer{}}, fakePool{third})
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
		silent := &fakeServer{setDelay: time.Minute}
		rs, began := newQuorumWith(silent), time.Now()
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
		far := &fakeServer{setDelay: 10 * time.Millisecond, releaseDelay: 10 * time.Millisecond}
		m := mustLock(t, newQuorumWith(far).NewMutex("k"))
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
			s := &fakeServer{value: "same", losesSetReplies: losesReplies}
			err := redsync.New(fakePool{s}).NewMutex("k", sameValue).Lock()
			time.Sleep(time.Minute)
			if err == nil || s.holder() != "same" {
				t.Errorf("lost replies %v: got %v and the holder %q, want an error and no change", losesReplies, err, s.holder())
			}
		}
	})
}

func TestLateReleaseSparesTheNextHolderWithAnEqualValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &fakeServer{value: "stale", releaseDelay: time.Second}
		rs := newQuorumWith(slow)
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
		s := &fakeServer{setDelay: 2 * time.Second, losesSetReplies: true}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := redsync.New(fakePool{s}).NewMutex("k").TryLockContext(ctx)
		synctest.Wait()
		if !errors.Is(err, errNoReply) || s.holder() != "" {
			t.Errorf("got %v and the holder %q, want %v and a free key", err, s.holder(), errNoReply)
		}
	})
}

func TestLateUndoSparesTheNextHolderWithAnEqualValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fast, busy := &fakeServer{}, &fakeServer{value: "another"}
		rs := redsync.New(fakePool{fast}, fakePool{busy}, fakePool{&fakeServer{setDelay: time.Minute}})
		go func() { _ = rs.NewMutex("k", sameValue).TryLock() }() // waits for the third server
		time.Sleep(55 * time.Second)
		fast.swap("same", "") // both keys have expired
		busy.swap("another", "")
		mustLock(t, rs.NewMutex("k", sameValue))
		time.Sleep(6 * time.Second)
		if fast.holder() != "same" {
			t.Error("the failed try has deleted a key of the holder")
		}
		time.Sleep(time.Hour) // let the requests to the third server finish
	})
}

func TestUnlockAfterALateGrantSparesTheNextHolderWithAnEqualValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &fakeServer{setReplyDelay: time.Minute}
		rs := newQuorumWith(slow)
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

func TestGenValueFuncIsCalledAgainOnlyAfterAnUndo(t *testing.T) {
	for holderOfThird, want := range map[string]string{"another": "1", "": "2"} {
		synctest.Test(t, func(t *testing.T) {
			all := []*fakeServer{{value: "another"}, {value: "another"}, {value: holderOfThird}}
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
			m := mustLock(t, redsync.New(fakePool{all[0]}, fakePool{all[1]}, fakePool{all[2]}).NewMutex("k", counting))
			if m.Value() != want || all[2].holder() != want {
				t.Errorf("got the value %q and the stored value %q, want %q", m.Value(), all[2].holder(), want)
			}
		})
	}
}

// nilServer answers every script with nil, as a pool over go-redis does if nothing was sent.
type nilServer struct{ *fakeServer }

func (nilServer) Eval(*redis.Script, ...any) (any, error) { return nil, nil }

type nilPool struct{}

func (nilPool) Get(context.Context) (redis.Conn, error) { return nilServer{&fakeServer{}}, nil }

func TestNilReplyToAScriptIsAnError(t *testing.T) {
	m := redsync.New(nilPool{}).NewMutex("k", redsync.WithExpiry(time.Hour))
	if err := m.Lock(); err != nil {
		t.Fatal(err)
	}
	for _, call := range []func() (bool, error){m.Extend, m.Unlock} {
		if ok, err := call(); ok || !errors.As(err, new(*redsync.RedisError)) {
			t.Errorf("got %v and %v, want a RedisError", ok, err)
		}
	}
}
