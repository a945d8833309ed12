// Package command is the command line of dmutex.
package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/job"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

// Main runs dmutex with the arguments of a process, and returns its exit code.
func Main(args []string) int {
	job.OutlivePipes()
	cli.HelpPrinter = printHelp
	err := root(args).Run(context.Background(), args)
	if err == nil {
		return 0
	}
	e, ok := errors.AsType[*exit](err)
	if !ok {
		e = &exit{code: codeUsage, err: fmt.Errorf("%w (dmutex help says more)", err)}
	}
	if e.err != nil {
		say(explain.Error(e.err))
	}
	if e.last != nil {
		e.last()
	}
	return e.code
}

// say prints one line on stderr. The message may contain text from other processes.
func say(message string) { fmt.Fprintln(os.Stderr, "dmutex:", text.Escape(message)) }

func root(args []string) *cli.Command {
	c := &cli.Command{
		Name:      "dmutex",
		Usage:     "run commands under a distributed lock",
		UsageText: "dmutex COMMAND [options] ...",
		Version:   version(),
		Description: "Cron starts a job on many hosts, and one of them runs it:\n\n" +
			"   dmutex run -n --min-hold 5m nightly -- /usr/local/bin/report --all\n\n" +
			"Processes do something one after the other:\n\n" +
			"   dmutex run migrate -- ./migrate up",
		Commands: []*cli.Command{
			runCommand(args), acquireCommand(), releaseCommand(), statusCommand(), listCommand(), watchCommand(),
			revokeCommand(), doctorCommand(), declareNewCommand(), manCommand(), helpCommand(),
		},
		EnableShellCompletion: true,
		HideHelpCommand:       true, // the library would add one to each command, and no lock could be named help
		ExitErrHandler:        func(context.Context, *cli.Command, error) {},
		Action:                showHelp,
	}
	for _, c := range append([]*cli.Command{c}, c.Commands...) {
		c.DisableSliceFlagSeparator = true // the URL of a cluster has commas
		c.OnUsageError = func(_ context.Context, _ *cli.Command, err error, _ bool) error { return err }
	}
	return c
}

// version returns the module's version, as go install and go build record it.
func version() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "(devel)"
}
