package quorum

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/distmutex/distmutex/backend"
)

// serverIdentity records which server a node reaches.
type serverIdentity struct {
	identifier Identifier // nil if the node can't identify its server

	name atomic.Value // a string; written under Backend.identityMu

	// verified is set when the node reports its server, and cleared when the node fails.
	verified atomic.Bool
}

// last returns the server that the node last reported.
func (i *serverIdentity) last() string {
	server, _ := i.name.Load().(string)
	return server
}

// invalidate makes the quorum ask the node for its identity again. After a failure, the node's
// address may lead to another server.
func (i *serverIdentity) invalidate() { i.verified.Store(false) }

// isVerified reports whether the node may be asked for a lease without a call of Identity.
func (i *serverIdentity) isVerified() bool { return i.identifier == nil || i.verified.Load() }

// reaches reports whether the node leads to the given server, as far as is known.
func (i *serverIdentity) reaches(server string) bool {
	return i.verified.Load() && server != "" && i.last() == server
}

// verifyIdentity asks the node for its server's identity, unless that is verified already. So it
// asks on first use, and again after every failure.
func (nr nodeRequest) verifyIdentity(ctx context.Context) error {
	if nr.server.isVerified() {
		return nil
	}
	var duplicate error
	err := nr.run(ctx, func(ctx context.Context) error {
		server, err := nr.server.identifier.Identity(ctx)
		if err == nil {
			duplicate = nr.q.identify(nr.node, server)
		}
		nr.health.noteIdentity(cmp.Or(err, duplicate))
		return err
	})
	return cmp.Or(err, nr.wrap(duplicate))
}

// identify records which server the node reaches, and returns an error if a node with a smaller
// index reaches the same server. Duplicates with a larger index are marked unverified, so that they
// are checked again.
func (q *Backend) identify(n *node, server string) error {
	q.identityMu.Lock()
	defer q.identityMu.Unlock()
	n.server.invalidate() // a duplicate stays unverified, so it is asked again
	n.server.name.Store(server)
	if err := q.checkDuplicate(n); err != nil {
		return err
	}
	n.server.verified.Store(true)
	for _, later := range q.nodes[n.index+1:] {
		if later.server.reaches(server) {
			later.server.invalidate()
		}
	}
	return nil
}

// checkDuplicate returns an error if a node with a smaller index reaches the same server.
func (q *Backend) checkDuplicate(n *node) error {
	server := n.server.last()
	for _, earlier := range q.nodes[:n.index] {
		if earlier.server.reaches(server) {
			return duplicateError(earlier, n)
		}
	}
	return nil
}

func duplicateError(a, b *node) error {
	return &backend.InvalidError{Field: "nodes", Reason: fmt.Sprintf("has one server twice: %s and %s", a.name, b.name)}
}

// dropSelfCausedRefusals discards a node's refusal if another node that reaches the same server has
// granted this attempt. Such a refusal says nothing about other clients.
func (b *ballot) dropSelfCausedRefusals() {
	for i, n := range b.q.nodes {
		server := n.server.last()
		if server == "" || !b.replies[i].has(isHeld) {
			continue
		}
		for j, other := range b.q.nodes {
			if other.server.last() == server && b.replies[j].has(isOK) {
				b.replies[i].discard(n.wrap("acquire", b.want.Key, duplicateError(other, n)))
			}
		}
	}
}

// checkServers refuses a quorum in which two nodes reach one server, before anything else is sent.
// The first call waits for a majority, and briefly for the rest. A node that has not answered by
// then is verified before it votes.
func (q *Backend) checkServers(ctx context.Context) error {
	if q.serversChecked.Load() {
		return nil
	}
	result := make(chan error, 1)
	q.spawn(func() { // the check can outlast ctx
		_, err, _ := q.serverCheck.Do("", func() (any, error) { return nil, q.verifyAll(context.WithoutCancel(ctx)) })
		result <- err
	})
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (q *Backend) verifyAll(ctx context.Context) error {
	s := newVotes[struct{}](q, "check", "")
	for _, n := range q.nodes {
		q.spawn(func() {
			err := n.forceAdmit("check", "").verifyIdentity(ctx)
			s.cast(n.index, struct{}{}, err)
		})
	}
	_ = s.collect(ctx, s.agreed) // ctx never ends
	s.collectFor(ctx, q.silenceLimit(), waitForAllVotes)
	for _, n := range q.nodes {
		if err := q.checkDuplicate(n); err != nil {
			return err
		}
	}
	q.serversChecked.Store(true)
	return nil
}
