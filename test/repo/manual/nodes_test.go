package manual_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// The test changes nodes as doc/stores/quorum.md allows. In each deploy, a process with the old list
// of nodes competes with a process that has the new list.
func TestChangingNodesKeepsExclusion(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		servers := letteredServers(redistest.Start(t, f, 6))
		// This stands for starting each server long before its first use.
		if err := servers.open(t, "ABCDEF").(*redis.Quorum).DeclareNew(t.Context()); err != nil {
			t.Fatal(err)
		}
		resources := make([]watchedResource, 20)
		old := servers.startProcess(t, "A")
		deploy := func(lists ...string) {
			for _, list := range lists {
				t.Log("deploying", list)
				next := servers.startProcess(t, list)
				for i := range resources {
					resources[i].contend(t, fmt.Sprint("job/", i), old, next)
				}
				if err := old.Close(t.Context()); err != nil {
					t.Log("closing the old process:", err)
				}
				old = next
			}
		}
		deploy("AB", "ABC") // from one server to three
		servers.named('C').Kill()
		deploy("ABD")         // swap a dead node
		deploy("EBA", "ABD")  // swap a healthy node, and roll back
		deploy("ABDF", "ABF") // add a node, and remove one
		deploy("ABDEF")       // add two
	})
}

// letteredServers are servers with the names A, B, C and so on.
type letteredServers []*redistest.Server

func (s letteredServers) named(letter rune) *redistest.Server { return s[letter-'A'] }

func (s letteredServers) open(t *testing.T, list string) redis.Closer {
	t.Helper()
	var urls []string
	for _, letter := range list {
		urls = append(urls, "redis://"+s.named(letter).Addr+"?dial_timeout=1m&read_timeout=1m")
	}
	o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
	o.Quorum.NodeTimeout = 10 * time.Second
	b, err := redis.Open(t.Context(), o, urls...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close(context.Background()) })
	return b
}

func (s letteredServers) startProcess(t *testing.T, list string) *mutex.Session {
	t.Helper()
	session, err := mutex.NewSession(s.open(t, list), &mutex.Options{TTL: 30 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { session.Close(context.Background()) })
	return session
}

// watchedResource notices two holders, and a token that does not rise.
type watchedResource struct {
	inUse     sync.Mutex
	lastToken backend.Token
}

// contend lets the processes ask for the key at the same moment, and use the resource under it.
func (r *watchedResource) contend(t *testing.T, key string, processes ...*mutex.Session) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var all sync.WaitGroup
	for _, s := range processes {
		all.Go(func() {
			if err := s.Mutex(key).Do(ctx, r.use); err != nil {
				t.Errorf("%s: %v", key, err)
			}
		})
	}
	all.Wait()
}

func (r *watchedResource) use(ctx context.Context) error {
	token, _ := fencing.FromContext(ctx)
	if !r.inUse.TryLock() {
		return fmt.Errorf("the holder of token %d is not alone", token)
	}
	defer r.inUse.Unlock()
	if token <= r.lastToken {
		return fmt.Errorf("token %d came after %d", token, r.lastToken)
	}
	r.lastToken = token
	time.Sleep(5 * time.Millisecond) // gives a second holder the time to show
	return nil
}
