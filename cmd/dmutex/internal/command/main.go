// Package command is the command line of dmutex.
package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/job"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

// Main runs dmutex with the arguments of a process, and returns its exit code.
func Main(args []string) int {
	job.OutlivePipes()
	cli.HelpPrinter = printHelp
	args, err := moveCommandFirst(rootCommand(nil), args)
	if err == nil {
		err = rootCommand(args).Run(context.Background(), args)
	}
	if err == nil {
		return 0
	}
	e, ok := errors.AsType[*exitError](err)
	if !ok {
		e = exitErrorf(codeUsage, "%w (dmutex help says more)", err)
	}
	if e.err != nil {
		printMessage(explain.Error(e.err))
	}
	if e.beforeExit != nil {
		e.beforeExit()
	}
	return e.code
}

// moveCommandFirst reorders args so that the command's name comes before any options. Operators
// often write options first, as they do with kubectl, etcdctl and redis-cli.
func moveCommandFirst(root *cli.Command, args []string) ([]string, error) {
	takesValue := make(map[string]bool)
	for _, c := range root.Commands {
		for _, f := range c.Flags {
			for _, name := range f.Names() {
				takesValue[name] = f.(cli.DocGenerationFlag).TakesValue()
			}
		}
	}
	i := 1
	for ; i < len(args) && strings.HasPrefix(args[i], "-"); i++ {
		flag, _, hasValue := strings.Cut(args[i], "=")
		takes, known := takesValue[strings.TrimLeft(flag, "-")]
		if !known && i == 1 {
			return args, nil // not an option of a command: --help, for example
		} else if slices.Contains([]string{"--help", "-h", "--version", "-v"}, flag) {
			return slices.Concat(args[:1], args[i:]), nil
		} else if !known {
			return nil, fmt.Errorf("there is no option %s", flag)
		}
		if takes && !hasValue {
			i++
		}
	}
	switch {
	case i == 1:
		return args, nil
	case i >= len(args):
		return nil, errors.New("the command is missing, such as run or status")
	case slices.Contains([]string{"help", "stores", "man", "completion"}, args[i]):
		// Drop the options before these commands, which have no use for them. A shell alias may
		// have added the options.
		return slices.Concat(args[:1], args[i:]), nil
	case root.Command(args[i]) == nil:
		return nil, fmt.Errorf("there is no command %q", args[i])
	}
	return slices.Concat(args[:1], args[i:i+1], args[1:i], args[i+1:]), nil
}

// printMessage prints one line on stderr. It escapes the message, which may contain text from other
// processes.
func printMessage(message string) { fmt.Fprintln(os.Stderr, "dmutex:", text.Escape(message)) }

func rootCommand(args []string) *cli.Command {
	c := &cli.Command{
		Name:      "dmutex",
		Usage:     "run commands under a distributed lock",
		UsageText: "dmutex COMMAND [options] ...",
		Version:   version(),
		Description: "Cron starts a job on many hosts, and one of them runs it:\n\n" +
			"   dmutex run -n --min-hold 5m nightly -- /usr/local/bin/report --all\n\n" +
			"Keep --min-hold shorter than the time between two runs.\n\n" +
			"Processes do something one after the other:\n\n" +
			"   dmutex run migrate -- ./migrate up",
		Commands: []*cli.Command{
			runCommand(args), acquireCommand(), releaseCommand(), statusCommand(), listCommand(), watchCommand(),
			revokeCommand(), doctorCommand(), declareNewCommand(), storesCommand(), manCommand(), helpCommand(),
		},
		EnableShellCompletion: true,
		// Without HideHelpCommand, package cli would add a help subcommand to each command, and no
		// lock could be named "help".
		HideHelpCommand: true,
		ExitErrHandler:  func(context.Context, *cli.Command, error) {},
		Action:          showHelp,
	}
	for _, c := range append([]*cli.Command{c}, c.Commands...) {
		c.DisableSliceFlagSeparator = true // don't split at commas, which cluster URLs contain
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
