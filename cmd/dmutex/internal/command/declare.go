package command

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
)

func declareNewCommand() *cli.Command {
	var flags backends.Flags
	const usage = "dmutex declare-new [options]"
	return &cli.Command{
		Name:      "declare-new",
		Usage:     "let brand-new Redis servers grant locks at once",
		UsageText: usage,
		Description: "An empty server may have forgotten locks, so a new quorum, or a URL with quarantine=true or replicas, grants none for about half a minute. " +
			"With this command you promise that its servers have never held a lock. Run it once, by hand, before anything else uses them. " +
			"Never put it into a start script: after a restart of the servers, two processes could get the same lock. " +
			"With --move-to it declares the new store.",
		Flags: backendFlags(&flags),
		Action: func(ctx context.Context, c *cli.Command) error {
			if c.Args().Present() {
				return exitErrorf(codeUsage, "write: %s", usage)
			}
			config, err := resolveConfig(flags)
			if err != nil {
				return err
			}
			result := "the servers are declared new, and grant locks from now on"
			if err := config.DeclareNew(ctx); errors.Is(err, errors.ErrUnsupported) {
				result = "nothing to do: only a quorum has to be declared new, or a URL with quarantine=true"
			} else if err != nil {
				return withPasswordHint(config, toExitError(err))
			}
			_, err = fmt.Fprintln(c.Root().Writer, result)
			return exitForWriteError(err)
		},
	}
}
