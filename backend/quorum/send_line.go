package quorum

import (
	"slices"
	"sync"

	"github.com/distmutex/distmutex/internal/stack"
)

// requestOrder makes the requests for one key reach each node in the order in which they were made.
// A release must not overtake its acquire, and the next acquire of this process must not be refused
// because of its own last lease. All nodes see attempts and releases in nearly the same order, so
// contending clients seldom split the vote.
//
// A key has one line for each node. A request stays in that line until it is done, and needs no
// goroutine while it waits: the request that leaves the line starts those that it has held up.
type requestOrder struct {
	nodes   int
	mu      sync.Mutex
	keys    map[string]*keyOrder   // the keys for which calls are running
	owners  map[string]*ownerState // the owners that may still have state on some node
	sweepAt int                    // the number of owners at which the expired ones are dropped
}

// keyOrder is the order of the requests for one key.
type keyOrder struct {
	key string

	// attemptMu is held while an attempt queues its requests, so that all nodes see the same order.
	attemptMu sync.Mutex

	refs  int              // the number of unfinished calls, requests and pending releases
	lines [][]*placeInLine // for each node, the unfinished requests, oldest first
}

// call is one operation in progress, such as an Acquire, for one key and one owner. Its methods
// about the owner are in owner.go.
type call struct {
	order *requestOrder
	key   *keyOrder
	owner *ownerState
}

// begin starts a call. The caller must call its end method.
func (o *requestOrder) begin(key, owner string) *call {
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.keys[key]
	if k == nil {
		k = &keyOrder{key: key, lines: make([][]*placeInLine, o.nodes)}
		o.keys[key] = k
	}
	c := &call{order: o, key: k, owner: o.owner(owner)}
	c.ref()
	return c
}

func (c *call) end() {
	c.order.mu.Lock()
	defer c.order.mu.Unlock()
	c.unref()
}

// ref adds a reference to the key's and the owner's state, so that neither is dropped before unref.
// The caller must hold c.order.mu.
func (c *call) ref() {
	c.key.refs++
	c.owner.refs++
}

func (c *call) unref() {
	c.order.unref(c.owner)
	c.key.refs--
	if c.key.refs == 0 {
		delete(c.order.keys, c.key.key)
	}
}

// turn says for which of the requests ahead of it a request waits. Later requests wait for it in
// any case, and for those that it has overtaken.
type turn uint8

const (
	afterAll turn = iota

	// afterOwn waits only for the same owner's requests. It is for a holder, since a slow node may have
	// many requests of other owners, and a renewal would come too late. It is also for a release that
	// is sent again.
	afterOwn

	// atOnce is for a request whose owner has no earlier request that is in flight, or will be sent.
	atOnce
)

// placeInLine is a request's place in the line of its key and node.
type placeInLine struct {
	call    *call
	node    *node
	turn    turn
	request starter
	started bool // guarded by the order's mutex
}

// starter is a request that waits for its turn.
type starter interface {
	// start runs on the goroutine of another request or call, so it must not block. It has to make
	// sure that the request leaves its line.
	start()
}

// join puts a request at the end of its line, and starts it if that is its turn.
func (p *placeInLine) join() {
	c, index := p.call, p.node.index
	p.node.q.inFlight.Join()
	c.order.mu.Lock()
	c.ref()
	line, own := &c.key.lines[index], &c.owner.nodes[index].inLine
	isDue := len(*line) == 0 || p.turn == atOnce || p.turn == afterOwn && *own == 0
	p.started = isDue
	*line = append(*line, p)
	*own++
	c.order.mu.Unlock()
	if isDue {
		p.request.start()
	}
}

// leave ends a request, and starts the requests whose turn has come.
func (p *placeInLine) leave() {
	defer p.node.q.inFlight.End()
	for _, next := range p.remove() {
		if next != nil {
			next.request.start()
		}
	}
}

// remove takes a request out of its line. It returns the requests that the caller has to start: the
// first of the line and the first of the same owner, or nil in place of either.
func (p *placeInLine) remove() (due [2]*placeInLine) {
	c, index := p.call, p.node.index
	c.order.mu.Lock()
	defer c.order.mu.Unlock()
	defer c.unref()
	at := slices.Index(c.key.lines[index], p)
	line := slices.Delete(c.key.lines[index], at, at+1)
	c.key.lines[index] = line
	c.owner.nodes[index].inLine--

	if len(line) > 0 && !line[0].started {
		line[0].started, due[0] = true, line[0]
	}
	hasSameOwner := func(other *placeInLine) bool { return other.call.owner == c.owner }
	if i := slices.IndexFunc(line, hasSameOwner); i >= 0 && line[i].turn == afterOwn && !line[i].started {
		line[i].started, due[1] = true, line[i]
	}
	return due
}

// goAndLeave runs send on a new goroutine, and then leaves the line.
func (p *placeInLine) goAndLeave(send func()) {
	go func() {
		defer p.leave()
		stack.Grow()
		if before := p.node.q.beforeRequest; before != nil {
			before(p.call.key.key)
		}
		send()
	}()
}

// sendInOrder runs send on a new goroutine, when its turn in the node's line has come.
func (c *call) sendInOrder(n *node, t turn, send func()) {
	r := &plainRequest{send: send}
	r.placeInLine = placeInLine{call: c, node: n, turn: t, request: r}
	r.join()
}

// plainRequest is a request that has nothing to decide on its turn.
type plainRequest struct {
	placeInLine
	send func()
}

func (r *plainRequest) start() { r.goAndLeave(r.send) }

// requestsDone returns a channel that is closed when the owner's present requests to the node are done.
func (c *call) requestsDone(n *node) <-chan struct{} {
	b := &barrier{done: make(chan struct{})}
	b.placeInLine = placeInLine{call: c, node: n, turn: afterOwn, request: b}
	b.join()
	return b.done
}

// barrier is a place in a line that sends nothing, and only reports that its turn has come.
type barrier struct {
	placeInLine
	done chan struct{}
}

func (b *barrier) start() {
	b.leave()
	close(b.done)
}
