package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/mutex"
)

func revokeCommand() *cli.Command {
	var flags backends.Flags
	var asJSON bool
	var token int64
	return &cli.Command{
		Name:      "revoke",
		Usage:     "take a lock from a holder that hangs, or end a parked one",
		UsageText: "dmutex revoke [options] NAME",
		Description: "The holder can't renew the lock any more, and dmutex run kills its command when it notices that. " +
			"Others get the lock when the holder's term is over; dmutex revoke waits for that.\n\n" +
			"Of a shared lock it ends all readers. It also ends a lock that --min-hold or dmutex acquire has parked, and removes what is left of one on the nodes of a quorum.",
		Flags: append(backendFlags(&flags), jsonFlag(&asJSON), &cli.Int64Flag{
			Name: "token", Destination: &token, HideDefault: true, Config: cli.IntegerConfig{Base: 10},
			Usage: "revoke only the hold with this `TOKEN`, as dmutex list or an error shows it",
		}),
		Action: func(ctx context.Context, c *cli.Command) error {
			if c.Args().Len() != 1 {
				return exitErrorf(codeUsage, "write: %s", c.UsageText)
			}
			if c.IsSet("token") && token <= 0 {
				return exitErrorf(codeUsage, "a token is a positive number")
			}
			return withSession(ctx, flags, func(s *session) error {
				was, err := inspectLock(ctx, s, c.Args().First())
				switch {
				// With --token, revoke even if inspectLock failed: a lock left over on some nodes
				// can keep a quorum from answering Inspect.
				case token != 0:
					// Discard the status if it does not describe the requested hold.
					if err != nil || was.Token != backend.Token(token) {
						was = lockStatus{Name: was.Name, Token: backend.Token(token)}
					}
					was.Revoked = true
					err = revokeHold(ctx, s, was)
				case err == nil && (was.Held || was.Leftovers > 0):
					was.Revoked = true
					err = revokeAll(ctx, s, was)
				case err == nil:
					was.SlotsHeld = slotsHeld(ctx, s, was.Name)
				}
				if err != nil {
					return err
				}
				return was.print(c.Root().Writer, asJSON)
			})
		},
	}
}

// revokeAll revokes a hold, and then any older holds left over on some nodes of a quorum. It loops,
// since Inspect shows only one token at a time. It never touches a later holder.
func revokeAll(ctx context.Context, s *session, was lockStatus) error {
	for {
		if err := revokeHold(ctx, s, was); err != nil {
			return err
		}
		next, err := inspectLock(ctx, s, was.Name)
		if err != nil || next.Held || next.Leftovers == 0 || next.Token >= was.Token {
			return nil // ignore err, since revokeHold has already succeeded
		}
		was = next
	}
}

func revokeHold(ctx context.Context, s *session, was lockStatus) error {
	if was.Token == 0 || was.Endless {
		return exitErrorf(codeUsage, "%s", was.cannotRevokeAdvice(false))
	}
	// Tell the user about the wait. Revoke may take a whole term, which would look like a hang.
	if isTerminal(os.Stderr) {
		defer time.AfterFunc(time.Second, func() { printMessage(was.revokeWaitMessage()) }).Stop()
	}
	switch err := s.Revoke(ctx, was.Name, was.Token); {
	case errors.Is(err, errors.ErrUnsupported):
		return exitErrorf(codeUsage, "%s", was.cannotRevokeAdvice(s.config.EndsWithProcess()))
	case errors.Is(err, mutex.ErrLost):
		return exitErrorf(codeLost, "that hold of %q has ended, and the lock was left alone: %w", was.Name, err)
	default:
		return err
	}
}

// revokeWaitMessage explains why revoking takes time. It omits the estimated wait for a parked
// lock, whose LeftMS is the rest of the parking time rather than the rest of the term.
func (s lockStatus) revokeWaitMessage() string {
	line := fmt.Sprintf("waiting until the term of %q is over, since its holder may rely on it", s.Name)
	if s.Parked || s.timeLeft() == 0 {
		return line
	}
	return fmt.Sprintf("%s: about %v", line, s.timeLeft())
}

// cannotRevokeAdvice says how to end a hold that can't be revoked. Removing the key is safe only
// once the holder has stopped: otherwise the old and the next holder would run at the same time.
func (s lockStatus) cannotRevokeAdvice(endsWithProcess bool) string {
	holder := "its holder"
	if s.Holder != nil {
		holder = holderName(s.Holder)
	}
	switch {
	case endsWithProcess && s.Holder != nil && s.Readers > 1:
		return fmt.Sprintf("a lock of this kind ends with its processes: kill %d on %s, and then each other of the %d readers", s.Holder.PID, s.Holder.Host, s.Readers)
	case endsWithProcess && s.Holder != nil:
		return fmt.Sprintf("a lock of this kind ends with its process: kill %d on %s", s.Holder.PID, s.Holder.Host)
	case endsWithProcess:
		return "a lock of this kind can't be revoked: end its process"
	case s.Endless:
		return fmt.Sprintf("%q has no expiry, so it can't be revoked: first stop %s, and only then delete the key on the server", s.Name, holder)
	}
	why := "this store, or the program that has the lock, does not support that"
	if s.Token == 0 {
		why = "its hold has no token, like those of other libraries"
	}
	return fmt.Sprintf("%q can't be revoked, since %s: stop %s, and the lock ends with its term", s.Name, why, holder)
}
