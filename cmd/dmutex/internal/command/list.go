package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

func listCommand() *cli.Command {
	var flags backends.Flags
	var asJSON bool
	return &cli.Command{
		Name:      "list",
		Usage:     "list the locks that are held",
		UsageText: "dmutex list [options] [PREFIX]",
		Description: "Prints a table of the locks that are held and whose names begin with PREFIX, which is plain text and " +
			"not a pattern. A lock appears when it has been held for a second. A dash means unknown. The states are:\n\n" +
			"   held      a process has the lock, and renews it\n" +
			"   shared:N  N readers have it, and HOLDER is one of them\n" +
			"   parked    --min-hold or dmutex acquire keeps it, without a process\n" +
			"   revoked   its holder has lost it, and others get it after LEFT\n" +
			"   leftover  it is free, but still parked on some nodes of a quorum",
		Flags: append(backendFlags(&flags), jsonFlag(&asJSON)),
		Action: func(ctx context.Context, c *cli.Command) error {
			if c.Args().Len() > 1 {
				return exitErrorf(codeUsage, "write: %s", c.UsageText)
			}
			return withReadOnlySession(ctx, flags, func(s *session) error {
				found, err := s.List(ctx, c.Args().First())
				if errors.Is(err, errors.ErrUnsupported) {
					return exitErrorf(codeUsage, "this backend can't list its locks: use dmutex status NAME")
				} else if err != nil {
					return err
				}
				var all []lockStatus
				for _, l := range found {
					if !internalLock.MatchString(l.Key) || l.Key == c.Args().First() {
						all = append(all, newStatus(l.Key, l.Inspection))
					}
				}
				if !asJSON {
					return exitForWriteError(printTable(c.Root().Writer, all))
				}
				for _, st := range all {
					if err := st.print(c.Root().Writer, true); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
}

// internalLock matches the key of an internal lock, which guards no job. A mutex.Semaphore uses
// such locks to order its waiters, and to check that its users agree on its size. A waiting writer
// uses such a lock to keep new readers out.
var internalLock = regexp.MustCompile(`#(door|n1|n2|turnstile)$`)

func printTable(w io.Writer, all []lockStatus) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "NAME\tSTATE\tAGE\tLEFT\tWAITING\tTOKEN\tHOLDER")
	for _, s := range all {
		state, age, left, waiting, token, holder := "held", "-", s.timeLeft().String(), "-", "-", "-"
		switch {
		case s.Blocked:
			state = "revoked"
		case !s.Held:
			state = "leftover"
		case s.Parked:
			state = "parked"
		case s.Readers > 0:
			state = fmt.Sprint("shared:", s.Readers)
		case s.Endless:
			left = "endless"
		}
		if s.Holder != nil {
			holder = holderName(s.Holder)
			if !s.Holder.Since.IsZero() {
				age = max(time.Since(s.Holder.Since), 0).Round(time.Second).String()
			}
		}
		if s.Waiting != nil {
			waiting = strconv.Itoa(*s.Waiting)
		}
		if s.Token != 0 {
			token = fmt.Sprint(s.Token)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", text.Escape(s.Name), state, age, left, waiting, token, text.Escape(holder))
	}
	return table.Flush()
}
