package etcd

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// queueFrontSize is how many waiters at the front of a queue watch the whole queue. The events of
// that watch tell them when their turn has come, so a hand-over needs no request. Every waiter
// further back watches a single entry, and reads the queue when that entry is deleted. That limits
// the number of events that a release causes.
//
// A reader never counts as being at the front, since any number of readers may wait for the same
// entry.
const queueFrontSize = 8

// queueView is a view that also lists the entries for which the owner has to wait.
type queueView struct {
	*view

	// ahead lists the keys of the entries that the owner waits for, the nearest first, up to
	// queueFrontSize+2 of them. It is nil if they were not read.
	ahead []string

	offsetIsStale bool // an entry that was ahead has raised the offset since the view was read
}

func (qv queueView) atFront() bool { return len(qv.ahead) <= queueFrontSize && !qv.own.isReader() }

// listAheadOp returns the operation that lists the entries created up to the given revision. Zero
// means up to the newest entry.
func (a *attempt) listAheadOp(created int64) *pb.RequestOp {
	return getNewest(a.blockingRange(), queueFrontSize+2, created)
}

// decodeQueueView decodes a response that ends with the answers to viewOps. If lookedAhead is true,
// the answer to listAheadOp precedes them.
func (a *attempt) decodeQueueView(resp *pb.TxnResponse, lookedAhead bool) (queueView, error) {
	v, err := a.decodeView(resp)
	if err != nil || !lookedAhead || v.own == nil {
		return queueView{view: v}, err
	}
	listed := resp.Responses[len(resp.Responses)-viewOpCount-1].GetResponseRange().GetKvs()
	return queueView{view: v, ahead: v.own.keysAhead(listed)}, nil
}

// Wait joins the queue, and returns the grant when the entries before its own are gone; a reader
// waits for no other reader. The term of that grant may be up to an eighth shorter than want.TTL.
// If the waiter's own entry expires, as when its process is paused, Wait returns a hint.
//
// A waiter keeps its place through an election of etcd's leader, and through an outage of up to
// twice Options.Timeout. A waiter that can't watch the queue notices that its turn has come only
// when it next renews its entry.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := want.Validate(); err != nil {
		return backend.Lease{}, err
	}
	a := b.beginCall(want)
	defer a.endCall(want)
	got, err := a.wait(ctx, want)
	return got, b.wrapError(ctx, "wait", want.Key, err)
}

func (a *attempt) wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	qv, renewed, err := a.ensureEntry(ctx, want, true)
	switch {
	case err != nil:
		return backend.Lease{}, err
	case qv.own == nil:
		return a.refuse(ctx, qv, want)
	}
	w := waiter{attempt: a, position: qv, ttl: want.TTL, renewed: renewed}
	var hint backend.Lease
	if !qv.holds() {
		hint.Key = want.Key
		if err := w.awaitTurn(ctx); err != nil || w.position.own == nil {
			return hint, err
		}
	}

	// Set Start to now, since a hold's time limits count from Start. The etcd lease has been
	// running since the waiter's last renewal, so the granted TTL is shortened to make up for that.
	want.Start = time.Now()
	v := w.position.view
	if want.Start.Sub(w.renewed) >= want.TTL/8 || v.own.TTL != roundUpToSeconds(want.TTL) {
		w.renewed = time.Time{}
		v, err = a.read(ctx)
		if err != nil || !v.holds() {
			return hint, err
		}
	}
	got, err := a.grant(ctx, v, want, want.Start, w.renewed)
	switch {
	case errors.Is(err, backend.ErrLost):
		return hint, nil
	case err != nil:
		return hint, err
	}
	return got, nil
}

// waiter follows the queue until the owner's entry is the first.
type waiter struct {
	*attempt
	position queueView
	ttl      time.Duration
	renewed  time.Time // a time just before the entry's lease was last kept alive
	watch    *watch    // nil if there is none
}

// retryPause is the pause after a request or a watch has failed.
const retryPause = 100 * time.Millisecond

// awaitTurn blocks until the owner holds the lock or has lost its queue entry. It returns nil in
// both cases.
func (w *waiter) awaitTurn(ctx context.Context) error {
	defer w.stopWatch()
	var failingSince time.Time
	for w.position.own != nil && !w.position.holds() {
		err := w.step(ctx)
		switch {
		case err == nil:
			failingSince = time.Time{}
			continue
		case !errors.Is(err, backend.ErrUnavailable):
			return err
		case failingSince.IsZero():
			failingSince = time.Now()
		case time.Since(failingSince) > 2*w.b.cluster.timeout:
			return err
		}
		w.stopWatch()
		if !sleep.For(ctx, retryPause) {
			return ctx.Err()
		}
	}
	return nil
}

// step waits for one event or renewal.
func (w *waiter) step(ctx context.Context) error {
	due := time.Until(w.renewed.Add(w.renewInterval()))
	if due <= 0 {
		return w.renew(ctx)
	}
	// If the entries ahead are unknown, read them now. That happens when a repeated Wait has found
	// its existing entry, without reading the rest of the queue.
	if len(w.position.ahead) == 0 {
		return w.refresh(ctx)
	}
	if key, isPrefix := w.watchTarget(); w.watch == nil || w.watch.key != key {
		w.stopWatch()
		w.watch = w.b.cluster.watcher.add(key, isPrefix)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(due):
		return nil
	case resp, ok := <-w.watch.responses:
		switch {
		case !ok:
			w.stopWatch()
		// If the watch began at a later revision than the waiter's last read, it may have missed an
		// event. So read the queue again.
		case resp.Created && resp.GetHeader().GetRevision() > w.position.revision:
			return w.refresh(ctx)
		case !w.position.apply(resp.Events):
			return w.refresh(ctx)
		}
		return nil
	}
}

// renewInterval returns the time between renewals of the waiter's entry. Each renewal also reads
// the queue, so the interval bounds the delay that an unresponsive watch causes.
//
// A waiter at the front of the queue renews more often, so that most of the TTL is left when it
// gets the lock. It does not if keep-alives don't work, since each renewal then needs writes.
func (w *waiter) renewInterval() time.Duration {
	every := min(w.ttl/3, 5*time.Second)
	if w.position.atFront() && !w.b.cluster.keepAlives.blocks() {
		every = min(w.ttl/10, 3*time.Second)
	}
	return max(every, 500*time.Millisecond) // no lease is shorter than a second
}

// watchTarget returns the key or the prefix to watch. It is enough to watch any one entry ahead,
// since all of them must be deleted before the waiter gets the lock.
func (w *waiter) watchTarget() (key string, isPrefix bool) {
	switch {
	case w.position.atFront():
		return w.keys.queue(), true
	case w.position.own.isReader():
		return w.position.ahead[0], false
	// Watch an entry several places ahead. When it is deleted, the waiter has time to start
	// watching the whole queue before its own turn.
	default:
		return w.position.ahead[queueFrontSize-1], false
	}
}

func (w *waiter) stopWatch() {
	if w.watch != nil {
		w.b.cluster.watcher.remove(w.watch)
		w.watch = nil
	}
}

// refresh reads the queue again.
func (w *waiter) refresh(ctx context.Context) error {
	resp, _, err := w.b.cluster.txn(ctx, &pb.TxnRequest{Success: w.refreshOps()})
	if err != nil {
		return err
	}
	return w.updatePosition(resp)
}

// refreshOps returns the operations that read the waiter's position. For a writer they don't read
// the holder's entry, since etcd would load the whole queue to find it. A writer's view therefore
// has its field first set only if the writer itself is first. A reader has to read that entry: if
// its view showed no writer, the reader would count as a holder.
func (w *waiter) refreshOps() []*pb.RequestOp {
	look := w.viewOps()
	if !w.reader {
		nothing := getOp(w.keys.queue())
		look = w.viewOpsWith(nothing)
	}
	return append(ops(w.listAheadOp(w.position.own.createRevision)), look...)
}

// updatePosition sets w.position from resp, which must end with the answers to refreshOps.
func (w *waiter) updatePosition(resp *pb.TxnResponse) error {
	qv, err := w.decodeQueueView(resp, true)
	switch {
	case err != nil:
		return err
	// The waiter's original entry has expired, and a delayed request has created this one. Treat
	// the waiter as having no entry.
	case qv.own != nil && qv.own.createRevision != w.position.own.createRevision:
		qv.own = nil
	case qv.ahead != nil && len(qv.ahead) == 0:
		qv.first = qv.own
	}
	w.position = qv
	return nil
}

func (w *waiter) renew(ctx context.Context) error {
	began := time.Now()
	before := w.position.ahead
	if err := w.refresh(ctx); err != nil || w.position.own == nil {
		return err
	}
	if !slices.Equal(before, w.position.ahead) {
		// The queue has changed, but the watch has not reported it yet, so the stream may be dead.
		// Replace the watch: creating a new one tests the stream.
		w.stopWatch()
	}
	// While an earlier rebind may still be in flight, rebind again instead of sending a keep-alive.
	// The delayed write would move the entry to another etcd lease, so the keep-alive would have
	// renewed the wrong one.
	err := errNoKeepAlive
	if !w.writeInDoubt {
		_, err = w.b.cluster.keepAlive(ctx, w.position.own.lease, w.position.raftTerm)
	}
	if errors.Is(err, errNoKeepAlive) {
		err = w.rebind(ctx)
	}
	switch {
	case isLeaseGone(err):
		// The etcd lease has expired, so return an error that makes awaitTurn retry. The retry
		// either finds that the entry is gone, or rebinds it to another etcd lease.
		return errEntryKeepsChanging
	case err != nil:
		return err
	}
	w.renewed = began
	if w.isOnLease(w.position.own) {
		w.lease.renewed = began
	}
	return nil
}

// rebind moves the waiter's entry to a new etcd lease. The entry keeps its place in the queue.
func (w *waiter) rebind(ctx context.Context) error {
	own := w.position.own
	if err := w.newLease(ctx, own.TTL); err != nil {
		return err
	}
	next := own.renewedFor(own.TTL, w.lease.id, 0)
	resp, inFlight, err := w.b.cluster.txn(ctx, &pb.TxnRequest{
		Compare: entryUnchanged(own), Success: append(ops(putOp(own.key, next.encode(), next.lease)), w.refreshOps()...), Failure: w.refreshOps(),
	})
	w.noteWrite(err, inFlight)
	if err != nil {
		return err
	}
	if err := w.updatePosition(resp); err != nil || w.position.own == nil {
		return err
	}
	w.entry = w.position.own
	if !w.isOnLease(w.position.own) { // an earlier rebind has arrived first
		return errEntryKeepsChanging
	}
	return nil
}
