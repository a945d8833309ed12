package command

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
)

func watchCommand() *cli.Command {
	var flags backends.Flags
	var asJSON bool
	return &cli.Command{
		Name:      "watch",
		Usage:     "say whenever a lock changes hands",
		UsageText: "dmutex watch [options] NAME",
		Description: "Prints the time of day and the line of dmutex status whenever the lock changes hands, until Ctrl-C or until " +
			"its output is closed. It checks once a second, so it can miss a shorter hold. A slot is a lock of its own, such as NAME#0.",
		Flags: append(backendFlags(&flags), jsonFlag(&asJSON)),
		Action: func(ctx context.Context, c *cli.Command) error {
			if c.Args().Len() != 1 {
				return exitErrorf(codeUsage, "write: %s", c.UsageText)
			}
			return withReadOnlySession(ctx, flags, func(s *session) error {
				for last := ""; !readerGone(os.Stdout); time.Sleep(time.Second) {
					st, err := inspectLock(ctx, s, c.Args().First())
					if errors.Is(err, backend.ErrUnavailable) && last != "" {
						st.Error = explain.Error(err)
					} else if err != nil {
						return err
					}
					if now := st.fingerprint(); now != last {
						last, st.Time = now, time.Now()
						if err := st.print(c.Root().Writer, asJSON); err != nil {
							return err
						}
					}
				}
				return nil
			})
		},
	}
}
