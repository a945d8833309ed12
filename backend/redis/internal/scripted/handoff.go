package scripted

import (
	"context"
	crand "crypto/rand"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
	"weak"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
	"github.com/distmutex/distmutex/internal/wake"
)

const (
	// claimTerm is how long a waiter has to claim a lock if the release did not pass it the whole
	// TTL: see lua/lib/handoff.lua. A silent waiter delays the others by this long.
	claimTerm = 2 * time.Second

	// maxGrantAge is how long a waiter trusts the message of a grant. Later it asks the server,
	// which may have lost the lock meanwhile.
	maxGrantAge = 2 * time.Second
)

// handoffQueue is the queue of a single server: a release passes the lock to the first waiter in the same
// step. Its stored name is "line".
type handoffQueue struct {
	protocol *Protocol
	entries  abandonedEntries
}

// wait joins the queue and waits for a grant, which arrives as a message. The grant's term counts
// from a time that is certainly before the grant. If the message is lost or late, or grants less
// than want.TTL, the next request finds the grant on the server and extends it to want.TTL.
//
// A release passes a reader only an invitation, so its grant comes with the reply to its next request.
func (h *handoffQueue) wait(ctx context.Context, want backend.Lease) (seen backend.Lease, err error) {
	s, nextOwner := h.protocol, want.Owner
	if want.Reader {
		nextOwner = invitationPrefix + readerID(want.Owner)
	}
	id := newWaiterID()
	if s.Guard() != nil {
		id = "0" + id // tells a release that the waiter keeps the guard's ledger
	}
	w, err := s.listenInQueue(ctx, want.Key, id)
	if err != nil {
		return seen, server.UnsentError{Err: err}
	}
	defer w.Leave()
	term := want.TTL
	if !h.trustsGrant(want) {
		// The waiter asks again anyway. A longer term would only delay the others if it fell silent.
		term = min(term, claimTerm)
	}
	entry := fmt.Sprintf("%s %s %d %d %s", id, w.inbox, term.Milliseconds(), int64(want.Token), nextOwner)
	joined := false
	defer func() {
		// After an error, remember the entry, so that the Release that follows can remove it.
		if err != nil && joined {
			h.entries.add(want, id, entry)
			s.Owners.NoteLeftInQueue(want)
		}
	}()
	first := time.Now()
	joinedAt := backend.RankOf(want.Ticket)
	ask := func() (server.Reply, error) {
		if !w.Live() {
			// Ask without joining the queue. The waiter is not subscribed, so a release would take
			// it for dead.
			return h.join(ctx, want, "", joinedAt)
		}
		r, err := h.join(ctx, want, entry, joinedAt)
		joined = joined || h.mayHaveArrived(want, err)
		return r, err
	}
	var last server.Reply
	for {
		sent := time.Now()
		r, err := ask()
		if hasPlace := joinedAt > 0; err != nil && hasPlace && ctx.Err() == nil {
			r, err = ask() // ask again, so that one lost reply does not cost the place in the queue
		}
		switch isFirstRequest := seen.Key == "" && !joined; {
		case isFirstRequest && !h.mayHaveArrived(want, err):
			return seen, server.UnsentError{Err: err}
		case err != nil:
			return seen, last.ExplainNoExpiry(ctx, err)
		case r.Outcome == server.OwnerReleased:
			return seen, backend.ErrHeld
		case r.Outcome == server.Succeeded:
			h.entries.remove(want)
			want.Token = r.Token
			want.Start = sent
			want.Shared = r.Shared
			return want, nil
		}
		last = r
		joinedAt = r.JoinedAt
		seen.Key = want.Key
		seen.Ticket = backend.RankTicket(joinedAt)
		told, err := w.Wait(ctx, w.DelayInQueue(r))
		if err != nil {
			return seen, r.ExplainNoExpiry(ctx, err)
		}
		if got, ok := parseGrant(told).lease(want, sent, r.Time); ok && h.trustsGrant(want) {
			if got.Start.Before(first) {
				got.Start = first // the grant can't be older than the first request
			}
			h.entries.remove(want)
			return got, nil
		}
	}
}

// mayHaveArrived reports whether a waiter's request, which has just returned err, has reached the
// server or may still reach it.
func (h *handoffQueue) mayHaveArrived(want backend.Lease, err error) bool {
	return err == nil || client.IsReply(err) || h.protocol.Owners.MayStillLock(want)
}

// trustsGrant reports whether the waiter may accept a grant that arrives as a Pub/Sub message,
// without asking the server again. A reader may not. Nor may a waiter with Options.Quarantine,
// since the release that sent the grant may not have checked for a quarantine.
func (h *handoffQueue) trustsGrant(want backend.Lease) bool {
	g := h.protocol.Guard()
	isStrict := g != nil && g.Strict
	return !want.Reader && !isStrict
}

// join asks for the lock, and joins the queue if another owner holds it. With an empty entry it
// only asks.
func (h *handoffQueue) join(ctx context.Context, want backend.Lease, entry string, joinedAt int64) (server.Reply, error) {
	s := h.protocol
	if !want.Reader {
		return s.runInOrder(ctx, want, joinScript, append(handoffKeys(want.Key), parkKey(want.Key)), s.Value(want),
			want.TTL.Milliseconds(), int64(want.Token), s.counterTerm(want.Owner, want.TTL),
			&server.Secret{Owner: entry}, joinedAt, claimTerm.Milliseconds(), queueLife.Milliseconds())
	}
	r, err := s.runInOrder(ctx, want, readScript, admissionKeys(nil, want.Key), s.Value(want), s.readArgs("acquire", nil, want, entry, joinedAt)...)
	if entry == "" {
		r.Position = -1 // poll often, since the reader is not in the queue
	}
	return r, err
}

// newWaiterID returns a random number below 2^53, which identifies a waiter in the messages to its
// inbox. It takes the number from the operating system. An in-process generator would give the same
// IDs on two clones of a running machine, and those clones also share an inbox.
func newWaiterID() string {
	var random [8]byte
	crand.Read(random[:])
	return strconv.FormatUint(binary.NativeEndian.Uint64(random[:])>>11, 10)
}

// handoffKeys returns the first KEYS of the scripts that use the hand-off queue.
func handoffKeys(key string) []string {
	return []string{key, counterKey(key), tombstonesKey(key), handoffKey(key)}
}

// grant is a lock that was passed to a waiter. The zero value means no grant.
type grant struct {
	token      backend.Token
	termMillis int64
	grantedAt  int64 // the server's time in microseconds
}

// parseGrant returns the last grant among the messages. A grant's message has four numbers: the
// waiter's ID, the token, the term in milliseconds and the time of the grant.
func parseGrant(told []wake.Message) (g grant) {
	for _, m := range told {
		words := strings.Fields(m.Text)
		if len(words) != 4 {
			continue
		}
		var n [4]uint64
		var err error
		for i := 0; i < len(n) && err == nil; i++ {
			n[i], err = strconv.ParseUint(words[i], 10, 53)
		}
		if err == nil {
			g = grant{token: backend.Token(n[1]), termMillis: int64(n[2]), grantedAt: int64(n[3])}
		}
	}
	return g
}

// lease converts the grant to a lease, and reports whether a hold may begin with it: the grant has
// to be recent, still valid, and for the whole TTL. sent is the local time at which the last request
// left, and serverTime is the server's time in the reply to it.
//
// The lease starts at sent, plus the time from serverTime to the grant, minus the clock drift. That
// is a local time before the grant, even if the grant is older than the reply. A start in the
// future means that a clock was set or this machine was suspended.
func (g grant) lease(want backend.Lease, sent, serverTime time.Time) (got backend.Lease, ok bool) {
	between := time.UnixMicro(g.grantedAt).Sub(serverTime)
	now := time.Now()
	want.Start = sent.Add(between - backend.Drift(between.Abs()))
	want.Token = g.token
	age := now.Sub(want.Start)
	isRecent := age >= 0 && age <= maxGrantAge
	isWhole := g.termMillis == want.TTL.Milliseconds()
	return want, isRecent && isWhole && want.Until().After(now)
}

// release passes the caller's lock to the first waiter. If the caller was only waiting, release
// removes its queue entry.
func (h *handoffQueue) release(ctx context.Context, held backend.Lease, value *server.Secret, tombstone time.Duration) (server.Reply, error) {
	s, entry := h.protocol, h.entries.textOf(held)
	// If the token equals the lease's start time, the lock was probably free when it was acquired.
	// So try the cheap release first, which works only without waiters. Any other lock was handed
	// over or has been renewed. It may have waiters, so use the script right away.
	wasFree := held.Token == backend.Token(held.Start.UnixMicro())
	if wasFree && entry == "" {
		done, err := s.releaseIfNoWaiters(ctx, held, value, tombstone)
		if done || err != nil {
			return server.Reply{Outcome: server.Succeeded}, err
		}
	}
	r, err := s.runScript(ctx, passScript, handoffKeys(held.Key), value,
		tombstone.Milliseconds(), server.WakeChannel(held.Key), &server.Secret{Owner: entry},
		claimTerm.Milliseconds(), s.counterLifeArg(), queueLife.Milliseconds())
	// Search the whole text, since Redis 6 puts other words before WRONGTYPE.
	if err != nil && strings.Contains(err.Error(), "WRONGTYPE") {
		// Another program wrote to the queue or the counter. Release the lock without passing it
		// on.
		value.NoteAnswered()
		r, err = s.releaseByScript(ctx, held, value, tombstone)
	}
	h.entries.noteRelease(held, err)
	return r, err
}

// releaseUnclaimed releases a lock that was passed to a departed waiter whose entry could not be
// removed from the queue. Otherwise all other waiters would wait until the term of that grant ends.
func (h *handoffQueue) releaseUnclaimed(m wake.Message) {
	id, _, _ := strings.Cut(m.Text, " ")
	if stray, ok := h.entries.failedRelease(id); ok {
		h.protocol.ReleaseInBackground(h.protocol, stray)
	}
}

// abandonedEntries tracks the queue entries of waiters that have given up, until a Release removes
// them.
type abandonedEntries struct {
	mu             sync.Mutex
	byOwner        map[server.OwnerID]queueEntry
	failedReleases map[string]backend.Lease // the leases whose Release failed, by waiter ID
}

type queueEntry struct {
	waiterID string
	text     string
}

func (e *abandonedEntries) add(l backend.Lease, id, text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.byOwner == nil {
		e.byOwner = make(map[server.OwnerID]queueEntry)
		e.failedReleases = make(map[string]backend.Lease)
	}
	e.byOwner[server.OwnerIDOf(l)] = queueEntry{id, text}
}

// textOf returns the text of a lease's entry, or "" if it has none.
func (e *abandonedEntries) textOf(l backend.Lease) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.byOwner[server.OwnerIDOf(l)].text
}

func (e *abandonedEntries) remove(l backend.Lease) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.failedReleases, e.byOwner[server.OwnerIDOf(l)].waiterID)
	delete(e.byOwner, server.OwnerIDOf(l))
}

// noteRelease forgets the entry of a lease after its release. If the release has failed with err, the
// entry may still be in the queue, and is kept for releaseUnclaimed.
func (e *abandonedEntries) noteRelease(l backend.Lease, err error) {
	if err == nil {
		e.remove(l)
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	one, ok := e.byOwner[server.OwnerIDOf(l)]
	if _, known := e.failedReleases[one.waiterID]; !ok || known {
		return
	}
	l.Token = 0
	e.failedReleases[one.waiterID] = l
	id := one.waiterID
	// Use a weak pointer, so that the timer does not keep a closed Backend in memory.
	all := weak.Make(e)
	time.AfterFunc(server.FailedReleaseLife, func() {
		if e := all.Value(); e != nil {
			l, _ := e.failedRelease(id)
			e.remove(l)
		}
	})
}

// failedRelease returns the lease of the waiter with this id, if that waiter's Release has failed.
// Its entry may then still be in the queue.
func (e *abandonedEntries) failedRelease(id string) (backend.Lease, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l, ok := e.failedReleases[id]
	return l, ok
}
