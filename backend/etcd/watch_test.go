package etcd

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// fakeStream is the server's end of a watch stream.
type fakeStream struct {
	pb.Watch_WatchClient
	ctx       context.Context
	requests  chan *pb.WatchRequest
	responses chan *pb.WatchResponse
}

func (s *fakeStream) Send(req *pb.WatchRequest) error {
	s.requests <- req
	return nil
}

func (s *fakeStream) Recv() (*pb.WatchResponse, error) {
	select {
	case resp := <-s.responses:
		return resp, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

func (s *fakeStream) confirm(t *testing.T, key string, id int64) {
	t.Helper()
	wantEqual(t, "the key of the next watch", string((<-s.requests).GetCreateRequest().GetKey()), key)
	s.responses <- &pb.WatchResponse{Created: true, WatchId: id}
	synctest.Wait()
}

func fakeWatcher(t *testing.T) (*watcher, chan *fakeStream) {
	streams := make(chan *fakeStream, 10)
	w := &watcher{parent: t.Context(), timeout: 5 * time.Second, wake: make(chan struct{}, 1)}
	w.open = func(ctx context.Context) (pb.Watch_WatchClient, func(), error) {
		s := &fakeStream{ctx: ctx, requests: make(chan *pb.WatchRequest, 10), responses: make(chan *pb.WatchResponse)}
		streams <- s
		return s, func() {}, nil
	}
	t.Cleanup(w.close)
	return w, streams
}

// drainResponses returns how many responses x has, and whether it has ended.
func drainResponses(x *watch) (n int, ended bool) {
	for synctest.Wait(); ; n++ {
		select {
		case _, ok := <-x.responses:
			if !ok {
				return n, true
			}
		default:
			return n, false
		}
	}
}

func wantResponses(t *testing.T, x *watch, want int, wantEnded bool) {
	t.Helper()
	if n, ended := drainResponses(x); n != want || ended != wantEnded {
		t.Errorf("watch %s: got %d responses and ended = %t, want %d and %t", x.key, n, ended, want, wantEnded)
	}
}

func TestWatchesShareAStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, streams := fakeWatcher(t)
		early := w.add("early", false)
		s := <-streams
		synctest.Wait()
		unsent, a, slow := w.add("unsent", false), w.add("a", false), w.add("slow", false)
		w.remove(unsent)
		w.remove(early)
		synctest.Wait()
		s.confirm(t, "early", 5)
		wantEqual(t, "the cancelled watch", (<-s.requests).GetCancelRequest().GetWatchId(), 5)
		s.confirm(t, "a", 0)
		s.confirm(t, "slow", 7)
		s.responses <- &pb.WatchResponse{WatchId: 5, Canceled: true}
		for range cap(slow.responses) {
			s.responses <- &pb.WatchResponse{WatchId: 7}
		}
		s.responses <- &pb.WatchResponse{WatchId: 0}
		wantResponses(t, a, 2, false)
		wantResponses(t, slow, cap(slow.responses), true)
		w.remove(slow)
		w.remove(a)
		wantEqual(t, "the cancelled watch", (<-s.requests).GetCancelRequest().GetWatchId(), 7)
		wantEqual(t, "the cancelled watch", (<-s.requests).GetCancelRequest() != nil, true)

		time.Sleep(time.Hour)
		w.add("later", false)
		s.confirm(t, "later", 8)
		w.close()
		wantResponses(t, w.add("after the end", false), 0, false)
		wantEqual(t, "further streams", len(streams), 0)
	})
}

func TestFailedStreamIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(*fakeStream){
		"silent":    func(*fakeStream) { time.Sleep(2500 * time.Millisecond) },
		"refused":   func(s *fakeStream) { s.responses <- &pb.WatchResponse{Created: true, Canceled: true, WatchId: -1} },
		"compacted": func(s *fakeStream) { s.responses <- &pb.WatchResponse{Canceled: true, WatchId: 1} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, streams := fakeWatcher(t)
				confirmed, sent := w.add("confirmed", false), w.add("sent", false)
				w.add("unsent", false)
				s := <-streams
				s.confirm(t, "confirmed", 1)
				fail(s)
				wantResponses(t, confirmed, 1, true)
				wantResponses(t, sent, 0, true)
				(<-streams).confirm(t, "unsent", 1)
			})
		})
	}
}

func TestStreamThatDoesNotOpenIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, streams := fakeWatcher(t)
		open := w.open
		w.open = func(ctx context.Context) (pb.Watch_WatchClient, func(), error) {
			w.open = open
			<-ctx.Done()
			return nil, func() {}, ctx.Err()
		}
		began := time.Now()
		w.add("key", false)
		(<-streams).confirm(t, "key", 1)
		wantEqual(t, "the time until the watch begins", time.Since(began), w.timeout/2+retryPause)
	})
}

// Each new stream costs the server a login, so the watcher must back off while streams keep
// failing.
func TestFailingWatchStreamsAreRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := fakeWatcher(t)
		var tries atomic.Int64
		w.open = func(context.Context) (pb.Watch_WatchClient, func(), error) {
			tries.Add(1)
			return nil, func() {}, errors.New("no watches")
		}
		x := w.add("key", false)
		time.Sleep(time.Minute)
		w.remove(x)
		time.Sleep(time.Hour)
		if n := tries.Load(); n < 12 || n > 20 {
			t.Errorf("got %d tries, want one for each Timeout of the minute, and a few at first", n)
		}
	})
}
