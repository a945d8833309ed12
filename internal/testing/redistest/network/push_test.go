package network_test

import (
	"context"
	"reflect"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

func TestEachPushFaultDoesWhatItSays(t *testing.T) {
	for name, tc := range map[string]struct {
		set  network.Rates
		want []string // the expected messages, except "last", which is sent without faults
	}{
		"well":  {network.Rates{}, []string{"a", "b"}},
		"lost":  {network.Rates{LosePush: 1}, nil},
		"late":  {network.Rates{LatePush: 1}, []string{"a", "b"}},
		"twice": {network.Rates{TwicePush: 1}, []string{"a", "a", "b", "b"}},
	} {
		for _, version := range []int{2, 3} {
			t.Run(name+string(rune('0'+version)), func(t *testing.T) {
				t.Parallel()
				p, counts, _, direct := startProxy(t)
				heard := mustSubscribe(t, p, version)
				p.Random(tc.set)
				for _, text := range []string{"a", "b"} {
					mustPublish(t, direct, text)
				}
				for name != "well" && counts.LostPushes.Load()+counts.LatePushes.Load()+counts.TwicePushes.Load() < 2 {
					time.Sleep(time.Millisecond) // the pushes have not reached the proxy yet
				}
				p.Random(network.Rates{})
				mustPublish(t, direct, "last")
				var got []string
				for deadline := time.After(10 * time.Second); len(got) <= len(tc.want); {
					select {
					case text := <-heard:
						got = append(got, text)
					case <-deadline:
						t.Fatalf("got %q", got)
					}
				}
				slices.Sort(got)
				if want := append(tc.want, "last"); !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		}
	}
}

func TestTrapFiresAfterAPush(t *testing.T) {
	p, _, _, direct := startProxy(t)
	heard := mustSubscribe(t, p, 3)
	sprung := make(chan struct{})
	p.Trap(network.Push, 2, func() { close(sprung) })
	mustPublish(t, direct, "a")
	<-heard
	select {
	case <-sprung:
		t.Error("too early")
	default:
	}
	mustPublish(t, direct, "b")
	<-sprung
}

// mustSubscribe subscribes to a channel through the proxy, and returns the messages.
func mustSubscribe(t *testing.T, p *network.Proxy, version int) <-chan string {
	c := goredis.NewClient(&goredis.Options{Addr: p.Addr, Protocol: version})
	t.Cleanup(func() { c.Close() })
	ps := c.Subscribe(t.Context(), "channel")
	t.Cleanup(func() { ps.Close() })
	if _, err := ps.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	heard := make(chan string, 10)
	go func() {
		for {
			m, err := ps.ReceiveMessage(context.Background())
			if err != nil {
				return // the subscription was closed
			}
			heard <- m.Payload
		}
	}()
	return heard
}

func mustPublish(t *testing.T, c *goredis.Client, text string) {
	if n, err := c.Publish(t.Context(), "channel", text).Result(); n != 1 || err != nil {
		t.Fatalf("%d heard %q: %v", n, text, err)
	}
}

// Every kind of reply passes through the proxy unchanged, in both versions of the protocol.
func TestRepliesPassUnchanged(t *testing.T) {
	for _, version := range []int{2, 3} {
		_, _, _, direct := startProxy(t)
		p, err := network.New(direct.Options().Addr, 1, new(network.Counts))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Close)
		through := goredis.NewClient(&goredis.Options{Addr: p.Addr, Protocol: version})
		t.Cleanup(func() { through.Close() })
		plain := goredis.NewClient(&goredis.Options{Addr: direct.Options().Addr, Protocol: version})
		t.Cleanup(func() { plain.Close() })
		for _, args := range [][]any{
			{"command", "docs", "get"}, {"config", "get", "*max*"}, {"get", "none"}, {"lrange", "none", 0, -1}, {"nonsense"},
			{"eval", "return {1, {'a', false, {}}, redis.status_reply('fine')}", 0}, {"lolwut"}, {"incrbyfloat", "f", "0"},
			{"eval", "redis.setresp(3) return {double=1.5}", 0}, {"zrange", "none", 0, -1, "withscores"},
		} {
			got, err1 := through.Do(t.Context(), args...).Result()
			want, err2 := plain.Do(t.Context(), args...).Result()
			if !reflect.DeepEqual(got, want) || (err1 == nil) != (err2 == nil) {
				t.Errorf("version %d, %v: got %v (%v), want %v (%v)", version, args, got, err1, want, err2)
			}
		}
	}
}
