package scripted

import (
	"context"
	"encoding/hex"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
)

// Readers have scripts of their own, and wait in the same queue as the writers.

// invitationPrefix begins a lock's value after a release has passed the lock to a waiting reader
// (lua/lib/admission.lua). It is part of the stored format, so all clients must agree on it.
const invitationPrefix = "\x00reader\x00"

// ReservedPrefixes are the texts with which no owner may begin.
var ReservedPrefixes = [...]string{server.UnawaitedMark, server.ReadersPrefix, invitationPrefix}

// readerID returns the hash that identifies a reader on the server. The secret owner is hashed
// because the holder's description, which contains this ID, outlives the lease.
func readerID(owner string) string {
	sum := hashOwner(owner)
	return hex.EncodeToString(sum[:])
}

// admissionKeys are the KEYS of lua/lib/admission.lua, for a caller in the ticket queue q, which may be nil.
func admissionKeys(q *ticketQueue, key string) []string {
	queue, turn := q.keys(key)
	return append(handoffKeys(key), readersKey(key), gapKey(key), queue, turn)
}

// admissionArgs returns the arguments that follow the owner in ARGV: first those of
// lua/lib/admission.lua, and then the script's own, which the caller passes in more.
func (s *Protocol) admissionArgs(q *ticketQueue, l backend.Lease, handoffEntry string, more ...any) []any {
	var outsiders string
	allWritersQueue := s.handoff != nil || q != nil && !q.makesTickets
	if s.Gaps {
		outsiders = "gaps"
	} else if !allWritersQueue {
		outsiders = server.WakeChannel(l.Key)
	}
	return append([]any{
		&server.Secret{Owner: handoffEntry}, q.entry(l), outsiders,
		claimTerm.Milliseconds(), s.TurnLife.Milliseconds(), queueLife.Milliseconds(), s.counterLifeArg(),
	}, more...)
}

// readArgs returns the ARGV of lua/read.lua after the owner. joinedAt is when the caller began to
// wait.
func (s *Protocol) readArgs(verb string, q *ticketQueue, want backend.Lease, handoffEntry string, joinedAt int64) []any {
	twins := quorum.Twins(want.Owner)
	inQuorum := s.isGuardedNode() || len(twins) > 0
	holdsElsewhere := want.Token > 0 && want.Ticket == ""
	if verb == "acquire" && inQuorum && holdsElsewhere {
		// The reader already holds a majority of the other nodes, so let it skip this node's queue.
		// Outside a quorum, a non-zero want.Token does not allow that.
		verb = "repair"
	}
	ids := make([]string, len(twins))
	for i, twin := range twins {
		ids[i] = readerID(twin)
	}
	return s.admissionArgs(q, want, handoffEntry, verb, want.TTL.Milliseconds(), want.Started().Start.UnixMicro(),
		s.clockReach().Microseconds(), int64(want.Token), joinedAt, &server.Secret{Owner: strings.Join(ids, " ")})
}

func (s *Protocol) renewReader(ctx context.Context, held backend.Lease) (server.Reply, error) {
	r, err := s.runScript(ctx, renewReaderScript, []string{held.Key, counterKey(held.Key), readersKey(held.Key)}, s.Value(held),
		held.TTL.Milliseconds(), int64(held.Token), s.counterLifeArg())
	if s.SlotMoves(err) {
		return s.renewKeysSeparately(ctx, held, err)
	}
	return r, err
}

// renewKeysSeparately renews a reader while a cluster moves the lock's slot, using a separate
// script for each key. If a script does not find the reader, renewKeysSeparately returns the
// cluster's error, refusal. It does not report a loss, which separate scripts can't prove.
func (s *Protocol) renewKeysSeparately(ctx context.Context, held backend.Lease, refusal error) (server.Reply, error) {
	r, err := s.runScript(ctx, renewReaderKeyScript, []string{readersKey(held.Key)}, s.Value(held), held.TTL.Milliseconds())
	if r.Outcome == server.Succeeded {
		r, err = s.runScript(ctx, renewReaderKeyScript, []string{held.Key}, s.Value(held), held.TTL.Milliseconds(), int64(held.Token))
	}
	switch r.Outcome {
	case server.Succeeded:
		return s.assertToken(ctx, held)
	case server.NotOwned:
		return server.Reply{}, refusal
	}
	return r, err
}

func (s *Protocol) releaseReader(ctx context.Context, held backend.Lease, value *server.Secret, tombstone time.Duration) (server.Reply, error) {
	var handoffEntry string
	if s.handoff != nil {
		handoffEntry = s.handoff.entries.textOf(held)
	}
	r, err := s.runScript(ctx, leaveScript, admissionKeys(s.tickets, held.Key), value,
		s.admissionArgs(s.tickets, held, handoffEntry, server.WakeChannel(held.Key), tombstone.Milliseconds())...)
	if s.handoff != nil {
		s.handoff.entries.noteRelease(held, err)
	}
	return r, err
}

// noteWriterLeft tells the readers of a key that a writer has stopped waiting. If that fails, the
// readers notice after some seconds that the writer's polls have ended.
func (s *Protocol) noteWriterLeft(ctx context.Context, key string) {
	_, _ = s.runScript(ctx, reopenScript, admissionKeys(s.tickets, key), &server.Secret{}, s.admissionArgs(s.tickets, backend.Lease{Key: key}, "", server.WakeChannel(key))...)
}
