package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
)

func newReader() backend.Lease {
	want := newLease("key", long)
	want.Reader = true
	return want
}

func wantCounts(t *testing.T, b *etcd.Backend, readers, waiting int) backend.Inspection {
	t.Helper()
	seen, err := b.Inspect(t.Context(), "key")
	must(t, err)
	all, err := b.List(t.Context(), "")
	must(t, err)
	if len(all) != 1 {
		t.Fatalf("List has %+v, want one lock", all)
	}
	for _, got := range []backend.Inspection{seen, all[0].Inspection} {
		if !got.Held || got.Readers != readers || got.Waiting != waiting || got.Token != seen.Token || got.Left <= 0 {
			t.Fatalf("got %+v, want %d readers and %d waiters", got, readers, waiting)
		}
	}
	return seen
}

// each calls f for 0 to n-1, several at a time.
func each(t *testing.T, n int, f func(i int) error) {
	t.Helper()
	const workers = 32
	var wg sync.WaitGroup
	errs := make([]error, workers)
	for w := range workers {
		wg.Go(func() {
			for i := w; i < n && errs[w] == nil; i += workers {
				errs[w] = f(i)
			}
		})
	}
	wg.Wait()
	must(t, errors.Join(errs...))
}

// That is more than one page of a scan, and more than one transaction of Revoke.
func testThousandReaders(t *testing.T, s scene) {
	readers := make([]backend.Lease, 1000)
	each(t, len(readers), func(i int) (err error) { readers[i], err = s.b.Acquire(t.Context(), newReader()); return err })
	writer := queue(t.Context(), t, s.peer, newLease("key", long))
	_, err := s.peer.Revoke(t.Context(), "key", wantCounts(t, s.peer, len(readers), 1).Token)
	must(t, err)
	if seen := wantCounts(t, s.peer, 0, 1); !seen.Revoked {
		t.Errorf("got %+v, want a revoked lock", seen)
	}
	each(t, len(readers), func(i int) error {
		if err := s.b.Renew(t.Context(), readers[i]); !errors.Is(err, backend.ErrLost) {
			return fmt.Errorf("a revoked reader's Renew returned %v", err)
		}
		return nil
	})
	wantCounts(t, s.peer, 0, 1)
	endReadersTerms(t, s)
	served(t, writer)
}

// endReadersTerms does what the cluster does when the terms of all readers are over.
func endReadersTerms(t *testing.T, s scene) {
	t.Helper()
	resp, err := s.client.Get(t.Context(), s.prefix+"locks/key/queue/~read1/", clientv3.WithPrefix())
	must(t, err)
	each(t, len(resp.Kvs), func(i int) error {
		_, err := s.client.Revoke(t.Context(), clientv3.LeaseID(resp.Kvs[i].Lease))
		return err
	})
}

func testRevokedReadersKeepNewOnesOut(t *testing.T, s scene) {
	first, second := acquire(t, s.b, newReader()), acquire(t, s.b, newReader())
	s.loseReply.Store(true)
	_, err := s.b.Revoke(t.Context(), "key", second.Token)
	wantError(t, "a Revoke without an answer", err, backend.ErrUnavailable)
	_, err = s.b.Revoke(t.Context(), "key", second.Token)
	must(t, err)
	wantError(t, "a revoked reader's Release", s.b.Release(t.Context(), first), backend.ErrLost)
	_, err = s.b.Acquire(t.Context(), newReader())
	wantError(t, "a new reader", err, backend.ErrHeld)
	next := queue(t.Context(), t, s.peer, newLease("key", long))
	endReadersTerms(t, s)
	must(t, s.peer.Release(t.Context(), served(t, next)))

	second.Shared = false
	_, err = s.b.Acquire(t.Context(), second)
	wantError(t, "a revoked owner", err, backend.ErrHeld)
	acquire(t, s.b, newReader())
	_, err = s.peer.Revoke(t.Context(), "key", first.Token)
	wantError(t, "Revoke with the token of earlier readers", err, backend.ErrLost)
}

// The queue is a reader, a writer, more readers than its front has places, a writer and a reader.
func testReadersEnterTogether(t *testing.T, s scene) {
	early := acquire(t, s.b, newReader())
	gone := acquire(t, s.b, newReader())
	must(t, s.b.Release(t.Context(), gone))
	writer := queue(t.Context(), t, s.peer, newLease("key", long))
	must(t, s.b.Release(t.Context(), gone)) // the writer only waits
	var readers []<-chan result
	for range 12 {
		readers = append(readers, queue(t.Context(), t, s.b, newReader()))
	}
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	impatient := newLease("key", long)
	gaveUp, last := queue(ctx, t, s.peer, impatient), queue(t.Context(), t, s.b, newReader())
	wantCounts(t, s.peer, 1, 15)
	must(t, s.b.Renew(t.Context(), early))
	must(t, s.b.Release(t.Context(), early))

	written := served(t, writer)
	wantCounts(t, s.peer, 0, 14)
	wantError(t, "a reader's Release while a writer holds", s.b.Release(t.Context(), early), backend.ErrLost)
	written.Token += 1000
	must(t, s.peer.Release(t.Context(), acquire(t, s.peer, written)))
	var held []backend.Lease
	for _, r := range readers {
		held = append(held, served(t, r))
	}
	wantCounts(t, s.peer, 12, 2)
	giveUp()
	<-gaveUp
	must(t, s.peer.Release(t.Context(), impatient))
	held = append(held, served(t, last))

	writer = queue(t.Context(), t, s.peer, newLease("key", long))
	for _, r := range held {
		must(t, s.b.Release(t.Context(), r))
	}
	later := served(t, writer)
	for _, r := range held {
		if !r.Shared || r.Token <= written.Token || r.Token >= later.Token {
			t.Errorf("got Shared = %t and token %d, want true and one between %d and %d", r.Shared, r.Token, written.Token, later.Token)
		}
	}
}

func testDeletedReaderIsNotGranted(t *testing.T, s scene) {
	writer := acquire(t, s.peer, newLease("key", long))
	reader := queue(t.Context(), t, s.b, newReader())
	endReadersTerms(t, s)
	must(t, s.peer.Release(t.Context(), writer))
	if r := <-reader; r.err != nil || r.TTL != 0 {
		t.Errorf("Wait returned the term %v and %v, want a hint", r.TTL, r.err)
	}
}

func testLateReader(t *testing.T, s scene) {
	for _, fault := range []string{"late", "no reply"} {
		other, want := acquire(t, s.peer, newReader()), newReader()
		s.delayWrite.Store(fault == "late")
		s.loseReply.Store(fault == "no reply")
		_, err := s.b.Acquire(t.Context(), want)
		wantError(t, "a call without an answer", err, backend.ErrUnavailable)
		got := acquire(t, s.b, want)
		wantCounts(t, s.peer, 2, 0)
		must(t, errors.Join(s.b.Release(t.Context(), got), s.peer.Release(t.Context(), other)))
		if fault == "late" {
			s.deliver(t)
		}
		s.wantNoKeys(t)
	}
}

func testReaderCostsWhatAWriterDoes(t *testing.T, s scene) {
	must(t, s.b.Release(t.Context(), acquire(t, s.b, newReader()))) // raises the offset, and leaves a spare lease
	acquire(t, s.b, newReader())
	must(t, s.b.Release(t.Context(), acquire(t, s.b, newReader())))
	s.writes.Store(0)
	held := acquire(t, s.b, newReader())
	must(t, errors.Join(s.b.Renew(t.Context(), held), s.b.Release(t.Context(), held)))
	if got := s.writes.Load(); got != 2 {
		t.Errorf("got %d writes, want 2", got)
	}
}

func testOldestReaderIsDescribed(t *testing.T, s scene) {
	readers := []backend.Lease{acquire(t, s.b, newReader()), acquire(t, s.b, newReader())}
	for len(readers) > 0 {
		for _, r := range readers {
			must(t, s.b.Describe(t.Context(), r, backend.Holder{Label: fmt.Sprint(r.Token)}))
		}
		if seen := wantCounts(t, s.peer, len(readers), 0); seen.Holder == nil || seen.Holder.Label != fmt.Sprint(readers[0].Token) || seen.Token != readers[0].Token {
			t.Errorf("got %+v, want the reader with token %d", seen, readers[0].Token)
		}
		must(t, s.b.Release(t.Context(), readers[0]))
		readers = readers[1:]
	}
}

// The released client's Revoke writes a reader's entry anew, and ends only that reader.
func testReleasedOperator(t *testing.T, s scene, operate func(verb string) string) {
	wantAnswer := func(verb, want string) {
		t.Helper()
		if got := operate(verb); !strings.HasPrefix(got, want) {
			t.Errorf("%s by the released client: got %q, want %q", verb, got, want)
		}
	}
	first, second := acquire(t, s.b, newReader()), acquire(t, s.b, newReader())
	wantAnswer("try", "held")
	wantAnswer("list", fmt.Sprint("key ", first.Token, " revoked=false"))
	wantAnswer("revoke", "done")
	wantError(t, "the oldest reader's Renew", s.b.Renew(t.Context(), first), backend.ErrLost)
	must(t, s.b.Renew(t.Context(), second))
	_, err := s.b.Revoke(t.Context(), "key", wantCounts(t, s.b, 1, 0).Token)
	must(t, err)
	wantError(t, "the other's Renew", s.b.Renew(t.Context(), second), backend.ErrLost)
	wantAnswer("list", fmt.Sprint("key ", first.Token, " revoked=true"))
	wantAnswer("try", "held")
	endReadersTerms(t, s)
	wantAnswer("try", "granted")
}
