package endtoend

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A holder learns when another process starts and stops waiting.
func TestHolderLearnsWhetherAnotherWaits(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				servers := redistest.StartStore(t, f, nodes)
				h, err := newSession(t, openBackend(t, servers), nil).Mutex("uplink").Hold(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				becomes := func(want bool) {
					for {
						wanted, err := h.Wanted(t.Context())
						if err != nil {
							t.Fatal(err)
						}
						if wanted == want {
							return
						}
						time.Sleep(10 * time.Millisecond)
					}
				}
				becomes(false)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				gaveUp := make(chan error, 1)
				other := newSession(t, openBackend(t, servers), nil).Mutex("uplink")
				go func() { gaveUp <- other.Lock(ctx) }()
				becomes(true)
				cancel()
				<-gaveUp
				becomes(false)
				if err := h.Unlock(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
	})
}
