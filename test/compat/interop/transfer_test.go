package interop

import (
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A hold moves from one process to another while clients of old and current versions wait for the
// lock. None may get it before the second process has unlocked, and then each must get it.
func TestTransferAmongReleasedAndTodaysClients(t *testing.T) {
	effort.Full(t, "released clients beside today's")
	programs := buildClients(t)
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				t.Parallel()
				checkTransfer(t, programs, startServers(t, f, nodes))
			})
		}
	})
}

func checkTransfer(t *testing.T, programs map[string]string, servers []*redistest.Server) {
	giver, worker := newSession(t, servers), newSession(t, servers)
	h, err := giver.Mutex(lockKey).Hold(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	answers := make(chan workerAnswer)
	for side, program := range programs {
		startClient(t, answers, side, program, "brief", servers)[0].sendCommand("lock")
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		seen, err := worker.Inspect(t.Context(), lockKey)
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("got %+v, %v; want %d who wait", seen, err, len(programs))
		}
		if seen.Waiting == len(programs) {
			break
		}
	}
	text, _, err := h.Export(t.Context(), 20*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
	if h, err = worker.Import(t.Context(), text); err != nil {
		t.Fatal(err)
	}
	select {
	case a := <-answers:
		t.Fatalf("%s client, while another has the lock: %s", a.from.side, a.line)
	case <-time.After(3 * time.Second): // long enough for all clients to poll
	}
	last := int64(h.Token())
	if err := h.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
	for range programs {
		a, _ := wantAnswer(t, answers, "held")
		if a.token <= last {
			t.Errorf("%s client: token %d after %d", a.from.side, a.token, last)
		}
		last = a.token
		a.from.sendCommand("unlock")
	}
}
