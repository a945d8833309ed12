package redis

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// guardedScriptTexts returns the texts of the acquire scripts, for one lock and for many, that are
// specific to the server process with this run ID.
func guardedScriptTexts(runID string) (one, many string) {
	head := "-- For the process " + runID + " only.\n"
	return head + guardedScript.text, head + guardedManyText
}

// guardedCall holds the parameters of an attempt on a guarded node.
type guardedCall struct {
	forms     replyForms // the forms of the replies
	unguarded script     // the script for a server that can't be guarded
	keys      []string   // the KEYS of the unguarded script
	args      []any
	guardKeys []string // the keys that are added on a guarded node
}

func (s scripted) acquireGuarded(ctx context.Context, want backend.Lease, value *secretArg, keys []string, args []any, entry string) (reply, error) {
	all := append(make([]string, 0, 7), keys...)
	more := []string{ticketQueueKey(want.Key), turnKey(want.Key), guard.MarkerKey}
	return s.runGuarded(ctx, want, value, guardedCall{guardedScript.forms, acquireScript, all, append(args, entry), more})
}

// runGuarded makes an acquire attempt on a quorum node, and sets quarantineErr in the reply if the
// server may have lost locks. A restart shows as an unknown script hash, and any other data loss as
// a missing marker key. In both cases runGuarded identifies the server again and retries.
func (s scripted) runGuarded(ctx context.Context, want backend.Lease, value *secretArg, c guardedCall) (reply, error) {
	for range 4 { // retry a few times if the server changes
		p, err := s.currentProcess(ctx)
		switch {
		case err != nil:
			return reply{}, err
		case p.Unguarded():
			return s.runScript(ctx, c.unguarded, c.keys, value, c.args...)
		}
		// While the server is quarantined, only check its data-loss marker and grant nothing,
		// unless the quorum is repairing a lease that it holds. Otherwise a retry after the
		// quarantine could succeed with a token that was issued during the quarantine.
		checkOnly := s.guard.Quarantined(p, time.Now()) != nil && !quorum.IsRepair(ctx)
		flag := any("0")
		if checkOnly {
			flag = "1"
		}
		sent := time.Now()
		r, err := s.runOnProcess(ctx, p, c.forms, append(c.keys, c.guardKeys...), value, append(c.args, p.Marker, flag))
		switch {
		case err != nil:
			s.guard.Failed()
			return reply{}, err
		case r.outcome == serverChanged:
			s.guard.Changed(p)
			continue
		}
		r.quarantineErr = s.guard.Answered(p, r.time, sent, time.Now())
		if r.quarantineErr == nil && checkOnly {
			r.quarantineErr = &quorum.UncountedError{Reason: quorum.Recovering}
		}
		return r, nil
	}
	return reply{}, guard.ErrUnsettled
}

// currentProcess returns the server process that answers, and identifies it if necessary.
func (s scripted) currentProcess(ctx context.Context) (*guard.Process, error) {
	if p := s.guard.Known(); p != nil {
		return p, nil
	}
	return client.Await(ctx, s.Client, s.guard.Identify)
}

// runOnProcess runs the acquire script of one server process. No other process knows that script.
func (s scripted) runOnProcess(ctx context.Context, p *guard.Process, f replyForms, keys []string, value *secretArg, args []any) (reply, error) {
	values, err := s.sendScript(ctx, "evalsha", p.Script, keys, value, args, 0)
	switch {
	case isNoScript(err):
		value.noteAnswered()
		s.sentScripts.Clear()
		return reply{outcome: serverChanged}, nil
	case err != nil:
		// Any run ID will do for explaining the error, since the ID does not change the script's
		// line numbers.
		text, _ := guardedScriptTexts("")
		return reply{}, explainDeniedInScript(err, text, s.canSuggestPlain())
	}
	return f.parse(values)
}
