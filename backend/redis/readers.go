package redis

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// The values that a lock has for the sake of readers begin with these: see lua/lib/readers.lua and
// lua/lib/admission.lua.
const (
	placeholder = "\x00readers\x00"
	invitation  = "\x00reader\x00"
)

// readers is the protocol of leases with Reader, on any server that runs scripts. Readers have
// scripts of their own, and wait where the writers of their Backend do.
type readers struct {
	scripted
	handoff *handoff     // nil unless the writers wait in a hand-off queue
	tickets *ticketQueue // nil unless they wait in a ticket queue
}

// protocolOf returns the protocol that serves a lease.
func (b *Backend) protocolOf(l backend.Lease) protocol {
	if !l.Reader || !b.server.hasScripts {
		return b.protocol
	}
	p := b.readers()
	if p.hinted {
		return &hinted{poller: p, outside: readers{scripted: scripted{server: b.server}}, server: b.server}
	}
	return p
}

// readers returns the protocol of readers. The server must run scripts.
func (b *Backend) readers() readers {
	p := readers{scripted: scripted{server: b.server, guard: b.guard}}
	switch writers := b.protocol.(type) {
	case *handoff:
		p.handoff = writers
	case ticketQueue:
		p.tickets = &writers
	case *hinted:
		p.hinted = true
		p.tickets = &ticketQueue{p.scripted}
	}
	return p
}

// readerID stands for a reader's owner on the server. It is a hash, since a description outlives
// the lease that it names, and SHA-1, since scripts have no other.
func readerID(owner string) string {
	sum := sha1.Sum([]byte(owner))
	return hex.EncodeToString(sum[:])
}

func (p readers) value(l backend.Lease) *secret { return &secret{owner: l.Owner} }

// admissionKeys are the KEYS of lua/lib/admission.lua.
func (p readers) admissionKeys(key string) []string {
	queue, turn := p.ticketQueueKeys(key)
	return append(handoffKeys(key), readersKey(key), gapKey(key), queue, turn)
}

// admissionArgs returns the ARGV of lua/lib/admission.lua after the owner, and then those of one script.
func (p readers) admissionArgs(l backend.Lease, handoffEntry string, more ...any) []any {
	var ticketEntry, unordered string
	if p.tickets != nil {
		ticketEntry = p.tickets.entry(l)
	}
	switch {
	case p.handoff != nil, p.tickets != nil && !p.hinted: // no writer is expected outside
	case p.gaps:
		unordered = "gaps"
	default:
		unordered = wakeChannel(l.Key)
	}
	return append([]any{
		&secret{owner: handoffEntry}, ticketEntry, unordered,
		passedTerm.Milliseconds(), p.turnLife.Milliseconds(), queueLife.Milliseconds(), counterLife.Milliseconds(),
	}, more...)
}

// readArgs returns the ARGV of lua/read.lua after the owner. came is when the caller began to wait.
func (p readers) readArgs(verb string, want backend.Lease, handoffEntry string, came int64) []any {
	twins := quorum.Twins(want.Owner)
	inQuorum := p.guard != nil || len(twins) > 0
	holdsElsewhere := want.Token > 0 && want.Ticket == ""
	if verb == "acquire" && inQuorum && holdsElsewhere {
		verb = "repair" // only a quorum may pass the waiters with a floor
	}
	ids := make([]string, len(twins))
	for i, twin := range twins {
		ids[i] = readerID(twin)
	}
	return p.admissionArgs(want, handoffEntry, verb, want.TTL.Milliseconds(), want.Started().Start.UnixMicro(),
		p.clockReach().Microseconds(), int64(want.Token), came, &secret{owner: strings.Join(ids, " ")})
}

// cameAt returns the time with which a ticket begins, or zero.
func cameAt(ticket string) int64 {
	digits := ticket[:len(ticket)-len(strings.TrimLeft(ticket, "0123456789"))]
	micros, err := strconv.ParseUint(digits, 10, 53)
	if err != nil {
		return 0
	}
	return int64(micros)
}

func (p readers) acquire(ctx context.Context, want backend.Lease, value *secret) (reply, error) {
	keys := p.admissionKeys(want.Key)
	args := p.readArgs("acquire", want, "", cameAt(want.Ticket))
	if p.guard != nil {
		return p.runGuarded(ctx, want, value, guardedCall{readScript.forms, readScript, keys, args, []string{guard.MarkerKey}})
	}
	return p.runScript(ctx, readScript, keys, value, args...)
}

func (p readers) poll(ctx context.Context, want backend.Lease) (reply, error) {
	return p.ask(ctx, "wait", want, "", cameAt(want.Ticket))
}

// ask runs lua/read.lua for a waiter.
func (p readers) ask(ctx context.Context, verb string, want backend.Lease, handoffEntry string, came int64) (reply, error) {
	value := p.value(want)
	return p.owners.doGrant(ctx, want, value, func() (reply, error) {
		return p.runScript(ctx, readScript, p.admissionKeys(want.Key), value, p.readArgs(verb, want, handoffEntry, came)...)
	})
}

func (p readers) wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if p.handoff != nil {
		return p.handoff.waitInQueue(ctx, want, invitation+readerID(want.Owner), func(entry string, joinedAt int64) (reply, error) {
			r, err := p.ask(ctx, "acquire", want, entry, joinedAt)
			if entry == "" {
				r.position = -1 // it is not in the queue, and polls often
			}
			return r, err
		})
	}
	came := cameAt(want.Ticket)
	look := func() (reply, error) {
		r, err := p.ask(ctx, "wait", want, "", came)
		if r.outcome == ownerReleased {
			r.outcome = succeeded // its Acquire is refused at once
		}
		came = max(came, r.joinedAt)
		return r, err
	}
	if p.tickets != nil && want.Ticket != "" {
		return p.tickets.waitForTurn(ctx, want, look)
	}
	hint, err := p.waitForHint(ctx, want, look)
	if err == nil && came > 0 && want.Ticket == "" && p.tickets == nil {
		hint.Ticket = strconv.FormatInt(came, 10) // so that it enters with the first readers after a writer
	}
	return hint, err
}

func (p readers) renew(ctx context.Context, held backend.Lease) (reply, error) {
	r, err := p.runScript(ctx, renewReaderScript, []string{held.Key, counterKey(held.Key), readersKey(held.Key)}, p.value(held),
		held.TTL.Milliseconds(), int64(held.Token), counterLife.Milliseconds())
	if p.SlotMoves(err) {
		return p.renewApart(ctx, held, err)
	}
	return r, err
}

// renewApart renews one key at a time. That can't prove a loss, so it returns the cluster's refusal then.
func (p readers) renewApart(ctx context.Context, held backend.Lease, refusal error) (reply, error) {
	r, err := p.runScript(ctx, renewApartScript, []string{readersKey(held.Key)}, p.value(held), held.TTL.Milliseconds())
	if r.outcome == succeeded {
		r, err = p.runScript(ctx, renewApartScript, []string{held.Key}, p.value(held), held.TTL.Milliseconds(), int64(held.Token))
	}
	switch r.outcome {
	case succeeded:
		return p.assertToken(ctx, held)
	case notOwned:
		return reply{}, refusal
	}
	return r, err
}

func (p readers) release(ctx context.Context, held backend.Lease, value *secret, tombstone time.Duration) (reply, error) {
	leave := func(handoffEntry string) (reply, error) {
		return p.runScript(ctx, leaveScript, p.admissionKeys(held.Key), value,
			p.admissionArgs(held, handoffEntry, wakeChannel(held.Key), tombstone.Milliseconds(), p.keepCounter.Milliseconds())...)
	}
	if p.handoff == nil {
		return leave("")
	}
	r, err := leave(p.handoff.entries.of(held))
	p.handoff.released(held, err)
	return r, err
}

// reopen tells the readers of a key that a writer has stopped waiting. If that fails, they notice
// after some seconds that its polls have ended.
func (p readers) reopen(ctx context.Context, key string) {
	_, _ = p.runScript(ctx, reopenScript, p.admissionKeys(key), &secret{}, p.admissionArgs(backend.Lease{Key: key}, "", wakeChannel(key))...)
}

// describe stores a description of one reader.
func (p readers) describe(ctx context.Context, held backend.Lease, text string) (reply, error) {
	return p.runScript(ctx, describeReaderScript, []string{held.Key, holderKey(held.Key), readersKey(held.Key)}, p.value(held),
		text, backend.DescribedFor.Milliseconds())
}
