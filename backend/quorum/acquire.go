package quorum

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/stack"
)

// Acquire asks the nodes for the lease. When a majority answered and too few of them
// granted it, it gives those grants back and returns ErrHeld. When too few answered, it
// returns a *backend.QuorumError that is not ErrHeld.
//
// The token is one that a majority of the configured nodes stands at: any later
// majority shares a node with it, and that node grants a larger one.
func (q *Backend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := want.Validate(); err != nil {
		return backend.Lease{}, err
	}
	if err := q.underWay.begin(); err != nil {
		return backend.Lease{}, q.failed("acquire", want.Key, err)
	}
	defer q.underWay.end()
	if err := ctx.Err(); err != nil {
		return backend.Lease{}, q.failed("acquire", want.Key, err)
	}
	if want.Start.IsZero() {
		want.Start = time.Now()
	}
	if err := q.checkServers(ctx); err != nil {
		return backend.Lease{}, q.failed("acquire", want.Key, err)
	}
	ticket := want.Ticket
	want.Ticket, want.First = ticketOf(ticket).shown, 0
	got, err := q.attempt(ctx, want, ticket != "")
	if err == nil {
		got.Ticket = ticket
	}
	return got, err
}

// attempt asks for the lease, whose caller may have waited for it.
func (q *Backend) attempt(ctx context.Context, want backend.Lease, waited bool) (backend.Lease, error) {
	c := q.order.begin(want.Key, want.Owner)
	defer c.end()
	if waited {
		c.takeTicket() // the caller knows it, and may keep it after a refusal
	}
	// A term that has ended means that this call is a retry.
	isNew := !want.Ended(time.Now()) && !waited && want.Token == 0
	before, again := c.asks(want, isNew)
	b := newBallot(ctx, q, c, want)
	if again && before.granted {
		b.repeat(before.token)
	}
	if isNew && !again && !q.fewAnswer() {
		b.ask(q.chooseFirst(want.Key))
	} else {
		b.ask(q.all(), nil) // any of them may have granted it, or has to know
	}
	got, err := b.run()
	b.votes.close(err == nil)
	if err == nil {
		c.holds(got)
	}
	return got, err
}

// chooseFirst says which nodes are asked first, and which later: first as many as are
// needed, of those that answer promptly, and others that it is time to try again.
// The key says where to begin. So clients that want the same one meet on the same
// nodes, if they list them in the same order, and all nodes have as much to do.
func (q *Backend) chooseFirst(key string) (first, later []int) {
	now, prompt := time.Now(), 0
	begin := int(crc32.ChecksumIEEE([]byte(key)) % uint32(len(q.nodes)))
	for i := range q.nodes {
		i = (begin + i) % len(q.nodes)
		good, due := q.nodes[i].health.isPrompt(now)
		switch {
		case good && prompt < q.need:
			prompt++
			first = append(first, i)
		case due:
			first = append(first, i)
		default:
			later = append(later, i)
		}
	}
	if prompt < q.need {
		return q.all(), nil
	}
	return first, later
}

// ask asks the first nodes, and the others when hedgeDelay has passed, unless the lease was
// refused or released by then.
func (b *ballot) ask(first, later []int) {
	for i := range b.results {
		b.results[i].awaited, b.results[i].later = true, slices.Contains(later, i)
	}
	if len(later) > 0 {
		b.q.underWay.fork()
		b.others = &hedge{ask: func() { b.askOthers(later) }}
		b.call.askLater(b.others)
	}
	b.call.key.attempt.Lock()
	defer b.call.key.attempt.Unlock()
	for _, i := range first {
		b.askNode(b.call, i, b.want, b.repeated)
	}
}

// askOthers ends what askLater began. Whoever counts the votes is woken then, and sees whether
// the context has ended: so nobody is asked in vain, whichever of the two comes first.
func (b *ballot) askOthers(others []int) {
	defer b.q.underWay.end()
	defer b.call.askedLater(b.others)
	defer b.votes.hurry()
	if b.ctx.Err() != nil && !b.votes.won.Load() {
		return
	}
	for _, i := range others {
		if b.votes.failed() || b.call.isOver(i) {
			b.refuse(i)
		} else {
			b.askNode(b.call, i, b.want, false)
		}
	}
}

// askNode asks one node, and has its vote in any case. One that is set aside has failed
// already. Nothing is sent for an owner that was released, which is refused. A holder does
// not wait for others.
func (b *ballot) askNode(c *call, i int, l backend.Lease, holds bool) {
	p, err := b.q.nodes[i].admit("acquire", l.Key)
	if err != nil {
		b.votes.cast(vote{node: i, err: err})
		return
	}
	b.q.inTurn(c, i, holds, func() {
		if b.votes.failed() || !c.send(i) {
			p.done()
			b.refuse(i)
			return
		}
		got, err := p.acquire(b.ctx, l, c)
		p.done()
		b.votes.cast(vote{i, got, err})
	})
}

// refuse answers for a node that is not asked, since the owner was released.
func (b *ballot) refuse(i int) {
	b.votes.cast(vote{node: i, err: b.q.nodes[i].wrap("acquire", b.want.Key, backend.ErrHeld)})
}

// inTurn runs f, which sends requests to the node, behind what is ahead of it there.
func (q *Backend) inTurn(c *call, node int, holds bool, f func()) {
	turn := c.queue(node, holds)
	q.underWay.fork()
	go func() {
		defer q.underWay.end()
		defer turn.done()
		stack.Grow()
		turn.wait()
		f()
	}()
}

// acquire asks the node for the lease, once it is known which server that is.
func (p permit) acquire(ctx context.Context, want backend.Lease, c *call) (got backend.Lease, err error) {
	if err := p.verify(ctx); err != nil {
		c.unsent(p.index)
		return got, err
	}
	err = p.request(ctx, func(ctx context.Context) (err error) {
		got, err = p.b.Acquire(ctx, p.own(want))
		return err
	})
	if !isAnswer(err) {
		if backend.Unsent(err) {
			c.unsent(p.index)
		}
		return got, err
	}
	c.answered(p.index)
	if why := p.judge(err); err == nil {
		err = p.wrap(why)
	}
	if err == nil && got.Token < want.Token {
		err = p.wrap(fmt.Errorf("it does not keep tokens: %d for at least %d", got.Token, want.Token))
	}
	return got, err
}
