package etcd

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/internal/sleep"
)

// watch is a subscription to the deletions of a key, or of all keys with a prefix. For a prefix,
// each event includes the deleted value, unless etcd has compacted it.
type watch struct {
	key      string
	isPrefix bool

	// responses receives the server's responses. The first response gives the revision at which the
	// watch begins. If the watch ends without being removed, the channel is closed instead of
	// resuming later, so the events never have a gap. Nothing arrives while there is no stream.
	responses chan *pb.WatchResponse

	id int64 // the watch's ID on its stream; only watchStream uses it
}

// watcher carries all watches of a backend on one gRPC stream. The stream stays open when it is
// idle, because a client with a password logs in for each new stream.
//
// Unlike the client's own Watcher, it replaces the stream in two cases:
//   - The server refuses a watch, as it does when the stream's auth token has expired.
//   - The server does not confirm a watch, as when the member is frozen.
type watcher struct {
	parent  context.Context
	open    func(context.Context) (_ pb.Watch_WatchClient, done func(), _ error)
	timeout time.Duration
	wake    chan struct{} // signals that a watch was added or removed
	wg      sync.WaitGroup

	mu      sync.Mutex
	added   []*watch           // watches that were not sent yet
	removed []*watch           // watches that were sent, and have yet to be cancelled
	cancel  context.CancelFunc // ends run; nil if that is not running
	closed  bool
}

func newWatcher(links *linkSelector, timeout time.Duration) *watcher {
	return &watcher{
		parent: links.client.Ctx(), timeout: timeout, wake: make(chan struct{}, 1),
		open: func(ctx context.Context) (pb.Watch_WatchClient, func(), error) {
			l := links.take()
			stream, err := pb.NewWatchClient(l.conn).Watch(clientv3.WithRequireLeader(ctx))
			return stream, func() { links.giveBack(l) }, err
		},
	}
}

// add begins a watch, without waiting for the server. The caller has to remove it.
func (w *watcher) add(key string, isPrefix bool) *watch {
	x := &watch{key: key, isPrefix: isPrefix, responses: make(chan *pb.WatchResponse, 4*queueFrontSize)}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.added = append(w.added, x)
	if w.cancel == nil && !w.closed {
		ctx, cancel := context.WithCancel(w.parent)
		w.cancel = cancel
		w.wg.Go(func() { w.run(ctx) })
	}
	w.signal()
	return x
}

func (w *watcher) remove(x *watch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.Index(w.added, x); i >= 0 {
		w.added = slices.Delete(w.added, i, i+1)
		return
	}
	w.removed = append(w.removed, x)
	w.signal()
}

func (w *watcher) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// close ends the stream permanently. Watches that are added later receive no events.
func (w *watcher) close() {
	w.mu.Lock()
	w.closed = true
	if w.cancel != nil {
		w.cancel()
	}
	w.mu.Unlock()
	w.wg.Wait()
}

// run serves a stream, and opens a new one whenever it ends, until no watch needs a stream. The
// pause between streams grows while they keep failing.
func (w *watcher) run(ctx context.Context) {
	for pause := retryPause; ; pause = min(2*pause, max(w.timeout, retryPause)) {
		began := time.Now()
		w.serve(ctx)
		if time.Since(began) > w.timeout {
			pause = retryPause
		}
		if !w.continueOrStop(sleep.For(ctx, pause)) {
			return
		}
	}
}

// continueOrStop returns true if run has to open another stream, which it does if may is true and
// watches are waiting to be sent. Otherwise it records that run has ended.
func (w *watcher) continueOrStop(may bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if may && len(w.added) > 0 {
		return true
	}
	w.cancel()
	w.cancel = nil
	w.removed = nil
	return false
}

// takeChanges takes the watches that were removed and, if asked to, the next one that was added.
func (w *watcher) takeChanges(takeNext bool) (next *watch, removed []*watch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if takeNext && len(w.added) > 0 {
		next = w.added[0]
		w.added = slices.Delete(w.added, 0, 1)
	}
	removed = w.removed
	w.removed = nil
	return next, removed
}

// serve uses one stream until it fails.
func (w *watcher) serve(ctx context.Context) {
	var receiver sync.WaitGroup
	defer receiver.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// This timer ends the stream if the server takes too long to answer. It runs only while an
	// answer is outstanding.
	silence := time.AfterFunc(w.timeout/2, cancel)
	defer silence.Stop()
	stream, done, err := w.open(ctx)
	defer done()
	if err != nil {
		return
	}
	silence.Stop()

	responses := make(chan *pb.WatchResponse)
	receiver.Go(func() {
		defer cancel()
		for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
			select {
			case responses <- resp:
			case <-ctx.Done():
			}
		}
	})
	s := watchStream{stream: stream, watches: make(map[int64]*watch)}
	defer s.endAll()
	for {
		next, removed := w.takeChanges(s.creating == nil)
		for _, x := range removed {
			s.cancel(x)
		}
		if next != nil {
			silence.Reset(w.timeout / 2)
			s.create(next)
		}
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		case resp := <-responses:
			if resp.Created {
				silence.Stop()
			}
			if !s.deliver(resp) {
				return
			}
		}
	}
}

// watchStream is the state of one stream. It creates one watch at a time, so that it knows which
// watch a confirmation belongs to: etcd's gRPC proxy chooses the IDs itself, and confirms in any
// order. It ignores errors of Send, since Recv then fails too.
type watchStream struct {
	stream            pb.Watch_WatchClient
	watches           map[int64]*watch
	creating          *watch // the watch that was sent, and is not confirmed yet
	cancelOnceCreated bool   // the watch being created was removed meanwhile
}

// create asks etcd to start the watch x at the current revision. A watch that started at an earlier
// revision would get its events up to 100 ms late, or find them compacted.
func (s *watchStream) create(x *watch) {
	req := &pb.WatchCreateRequest{Key: []byte(x.key), Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}}
	if x.isPrefix {
		req.RangeEnd = rangeEnd(x.key)
		req.PrevKv = true
	}
	s.creating = x
	s.cancelOnceCreated = false
	_ = s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}})
}

func (s *watchStream) cancel(x *watch) {
	switch x {
	case s.creating:
		s.cancelOnceCreated = true
	case s.watches[x.id]:
		delete(s.watches, x.id)
		close(x.responses)
		_ = s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: x.id}}})
	}
}

// deliver passes a response on to its watch. It returns false if the stream is of no further use.
func (s *watchStream) deliver(resp *pb.WatchResponse) bool {
	if resp.Created {
		x := s.creating
		if x == nil || resp.Canceled {
			return false
		}
		x.id = resp.WatchId
		s.watches[resp.WatchId] = x
		s.creating = nil
		if s.cancelOnceCreated {
			s.cancel(x)
		}
	}
	x := s.watches[resp.WatchId]
	if x == nil {
		return true
	}
	if resp.Canceled {
		return false
	}
	select {
	case x.responses <- resp:
	default: // cancel the watch, so that one slow waiter does not hold up the others
		s.cancel(x)
	}
	return true
}

func (s *watchStream) endAll() {
	if s.creating != nil {
		close(s.creating.responses)
	}
	for _, x := range s.watches {
		close(x.responses)
	}
}
