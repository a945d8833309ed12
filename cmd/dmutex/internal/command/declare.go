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
	var disposable bool
	return &cli.Command{
		Name:      "declare-new",
		Usage:     "let brand-new Redis servers grant locks at once",
		UsageText: "dmutex declare-new [options]",
		Description: "An empty server may have forgotten locks, so a new quorum, or a URL with quarantine=true or replicas, grants none for about half a minute. " +
			"With this command you promise that its servers have never held a lock. Run it once, by hand, before anything else uses them. " +
			"Never put it into a start script: after a restart of the servers, two processes could get the same lock. " +
			"With --move-to it declares the new store.",
		Flags: append(backendFlags(&flags), &cli.BoolFlag{
			Name: "disposable", Destination: &disposable,
			Usage: "for servers of tests, new or not: locks never pause there until they restart, not even after a flush",
		}),
		Action: func(ctx context.Context, c *cli.Command) error {
			if c.Args().Present() {
				return exitErrorf(codeUsage, "write: %s", c.UsageText)
			}
			config, err := resolveConfig(flags)
			if err != nil {
				return err
			}
			declare, result := config.DeclareNew, "the servers are declared new, and grant locks from now on"
			if disposable {
				declare, result = config.DeclareDisposable, "the servers are declared disposable, and their locks never pause until they restart"
			}
			if err := declare(ctx); errors.Is(err, errors.ErrUnsupported) {
				result = "nothing to do: only a quorum has to be declared new, or a URL with quarantine=true"
			} else if err != nil {
				return withPasswordHint(config, toExitError(err))
			}
			_, err = fmt.Fprintln(c.Root().Writer, result)
			return exitForWriteError(err)
		},
	}
}
