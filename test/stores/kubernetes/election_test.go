package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

const electionKey = "operator.example.com" // the key, and the name of the Lease

// candidate is a process that runs the leader election of client-go.
type candidate struct {
	elected      chan time.Time
	resign, kill func() // both wait until the process has exited
}

// buildCandidate builds ./candidate, and returns the path of the program.
func buildCandidate(t *testing.T) string {
	program := filepath.Join(t.TempDir(), "candidate.exe")
	if out, err := exec.Command("go", "build", "-tags=candidate", "-ldflags=-s -w", "-o", program, "./candidate").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program
}

// startCandidate starts a candidate, and returns when its election begins.
func (c testCluster) startCandidate(t *testing.T, identity string, term time.Duration) *candidate {
	t.Helper()
	cmd := exec.Command(c.candidatePath, "-kubeconfig", c.AdminKubeconfig, "-namespace", c.Name, "-name", electionKey, "-identity", identity, "-term", term.String())
	cmd.Env, cmd.Stderr = []string{}, os.Stderr
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	k := &candidate{
		elected: make(chan time.Time, 1),
		resign:  func() { in.Close(); _ = cmd.Wait() },
		kill:    func() { _ = cmd.Process.Kill(); _ = cmd.Wait() },
	}
	t.Cleanup(k.kill)
	_, err = fmt.Fscanln(out, new(string))
	must(t, err)
	go func() {
		var micros int64
		if _, err := fmt.Fscanln(out, &micros); err == nil {
			k.elected <- time.UnixMicro(micros)
		}
	}()
	return k
}

func (k *candidate) awaitElection(t *testing.T) time.Time {
	t.Helper()
	select {
	case at := <-k.elected:
		return at
	case <-time.After(2 * waitLimit):
		t.Fatal("the candidate was not elected")
		return time.Time{}
	}
}

func testClientGoLeaderExcludesDistmutex(t *testing.T, c testCluster) {
	leader := c.startCandidate(t, "old-pod", time.Hour)
	leader.awaitElection(t)
	b := c.newBackend(t, kubernetes.Options{})
	_, err := b.Acquire(t.Context(), newLease(electionKey, "try"))
	wantError(t, err, backend.ErrHeld)
	seen, err := b.Inspect(t.Context(), electionKey)
	if err != nil || !seen.Held || seen.Token != 0 || seen.Holder == nil || seen.Holder.Label != "old-pod" {
		t.Errorf("Inspect: %+v, %v; want old-pod without a token", seen, err)
	}
	_, err = b.Revoke(t.Context(), electionKey, 0)
	wantError(t, err, errors.ErrUnsupported)

	_, err = b.Acquire(t.Context(), newReaderLease(electionKey, "try"))
	wantError(t, err, backend.ErrHeld)

	served := startWaiter(t, b, electionKey, "new-pod")
	for range 3 {
		before := c.storedLease(t, electionKey).Spec
		eventually(t, "the leader renews while we wait", func() bool { return !c.storedLease(t, electionKey).Spec.RenewTime.Equal(before.RenewTime) })
		if *before.HolderIdentity != "old-pod" || *before.LeaseDurationSeconds != 3600 {
			t.Fatalf("the leader's spec has changed: %v", &before)
		}
	}
	leader.resign()
	// The waiter must get the lock now, long before the leader's term would have ended.
	if got := served(); got.Token == 0 {
		t.Error("the waiter has no token")
	}
}

func testDistmutexExcludesClientGoCandidate(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	held := mustAcquire(t, b, electionKey, "new-pod")
	rival := c.startCandidate(t, "old-pod", time.Hour)

	// The holder renews for longer than its term and then dies. Its last two renewals fall within
	// the same second, so client-go does not notice the last renewal.
	second := time.Now().Truncate(time.Second)
	for _, at := range []time.Duration{1050, 2050, 3050, 4050, 4800} {
		time.Sleep(time.Until(second.Add(at * time.Millisecond)))
		renewal := held
		renewal.Start, renewal.TTL = time.Now(), 2*time.Second
		if err := b.Renew(t.Context(), renewal); err == nil {
			held = renewal
			// Renew may fail only if the term has ended, which happens if the machine stalls.
		} else if !held.Ended(time.Now()) {
			t.Fatalf("Renew within the term: %v", err)
		}
	}
	if early := held.Start.Add(held.TTL).Sub(rival.awaitElection(t)); early > 0 {
		t.Errorf("the candidate was elected %v before our term ended", early)
	}
	wantError(t, b.Renew(t.Context(), held), backend.ErrLost)
	wantError(t, b.Release(t.Context(), held), backend.ErrLost)
	if holder := *c.storedLease(t, electionKey).Spec.HolderIdentity; holder != "old-pod" {
		t.Errorf("after our late calls the holder is %q, want old-pod", holder)
	}
	rival.resign()
	if next := mustAcquire(t, b, electionKey, "next"); next.Token <= held.Token {
		t.Errorf("token %d after %d, want a larger one", next.Token, held.Token)
	}
}

func newReaderLease(key, owner string) backend.Lease {
	l := newLease(key, owner)
	l.Reader = true
	return l
}

// Leader election sees all readers as one holder, whose term lasts as long as the longest reader's
// term.
func testReadersExcludeClientGoCandidate(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	read := func(owner string, term time.Duration) backend.Lease {
		want := newReaderLease(electionKey, owner)
		want.TTL = term
		held, err := b.Acquire(t.Context(), want)
		if must(t, err); !held.Shared {
			t.Fatalf("%s has no shared lease", owner)
		}
		return held
	}
	first, second := read("first", time.Hour), read("second", time.Hour)
	if all, err := b.List(t.Context(), ""); err != nil || len(all) != 1 || all[0].Readers != 2 {
		t.Errorf("List: %+v, %v; want one key with two readers", all, err)
	}
	rival := c.startCandidate(t, "old-pod", time.Hour)
	must(t, b.Release(t.Context(), first))
	read("dies", time.Second) // the reader with the shortest term writes last
	time.Sleep(4 * time.Second)
	if seen, err := b.Inspect(t.Context(), electionKey); err != nil || !seen.Held || seen.Readers == 0 {
		t.Errorf("Inspect: %+v, %v; want readers", seen, err)
	}
	released := time.Now()
	must(t, b.Release(t.Context(), second))
	if rival.awaitElection(t).Before(released) {
		t.Error("the candidate was elected beside a reader")
	}
	_, err := b.Acquire(t.Context(), newReaderLease(electionKey, "late"))
	wantError(t, err, backend.ErrHeld)
	if seen, err := b.Inspect(t.Context(), electionKey); err != nil || seen.Readers != 0 || seen.Holder == nil || seen.Holder.Label != "old-pod" {
		t.Errorf("Inspect: %+v, %v; want old-pod without readers", seen, err)
	}
	rival.resign()
	read("next", time.Hour)
}

func testDeadLeader(t *testing.T, c testCluster) {
	const term = 6 * time.Second
	leader := c.startCandidate(t, "old-pod", term)
	leader.awaitElection(t)
	leader.kill()
	renewed := c.storedLease(t, electionKey).Spec.RenewTime.Time

	// Use a new backend for each attempt, to simulate the separate processes of a cron job.
	eventually(t, "a process that tries once gets the lock", func() bool {
		time.Sleep(500 * time.Millisecond)
		_, err := c.newBackend(t, kubernetes.Options{}).Acquire(t.Context(), newLease(electionKey, "job"))
		if err != nil {
			wantError(t, err, backend.ErrHeld)
		}
		return err == nil
	})
	if early := term - c.storedLease(t, electionKey).Spec.AcquireTime.Sub(renewed); early > 0 {
		t.Errorf("we got the lock %v before the leader's term ended", early)
	}
}

func testParkedLockExcludesClientGoCandidate(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	held := mustAcquire(t, b, electionKey, "job")
	must(t, b.Park(t.Context(), held, time.Hour, backend.Holder{}))
	held.TTL = time.Second
	must(t, b.Renew(t.Context(), held))
	rival := c.startCandidate(t, "old-pod", time.Hour)
	time.Sleep(4 * time.Second)
	released := time.Now()
	must(t, b.Release(t.Context(), held))
	if rival.awaitElection(t).Before(released) {
		t.Error("the candidate was elected during the park")
	}
}

// testMixedFleet has two pods of each kind take turns, as during a rolling update.
func testMixedFleet(t *testing.T, c testCluster) {
	const turns = 4
	var inside, last atomic.Int64
	work := func(pod string) {
		if inside.Add(1) != 1 {
			t.Errorf("%s works at the same time as another", pod)
		}
		time.Sleep(300 * time.Millisecond)
		inside.Add(-1)
	}
	var wg sync.WaitGroup
	for i := range 2 {
		wg.Go(func() {
			t.Run(fmt.Sprint("old-", i), func(t *testing.T) {
				for range turns {
					k := c.startCandidate(t, t.Name(), time.Hour)
					k.awaitElection(t)
					work(t.Name())
					k.resign()
					time.Sleep(300 * time.Millisecond)
				}
			})
		})
		m := newSession(t, c.newBackend(t, kubernetes.Options{}), &mutex.Options{TTL: waitLimit}).Mutex(electionKey)
		wg.Go(func() {
			for range turns {
				ctx, cancel := context.WithTimeout(t.Context(), 2*waitLimit)
				err := m.Do(ctx, func(ctx context.Context) error {
					if token, _ := fencing.FromContext(ctx); last.Swap(int64(token)) >= int64(token) {
						t.Errorf("the token %d is not larger than the one before", token)
					}
					work(fmt.Sprint("new-", i))
					return nil
				})
				if cancel(); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second) // leave the key free for a candidate now and then
			}
		})
	}
	wg.Wait()
}
