package command

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

func doctorCommand() *cli.Command {
	var flags backends.Flags
	var name string
	var asJSON bool
	return &cli.Command{
		Name:      "doctor",
		Usage:     "check the lock servers, and say what helps",
		UsageText: "dmutex doctor [options]",
		Description: "Checks each server, takes a lock for half a second, and prints a line for each finding. The exit code is 0 " +
			"if locks are safe or only at risk, and 69 if not.",
		Flags: append(backendFlags(&flags), jsonFlag(&asJSON), &cli.StringFlag{
			Name: "lock", Value: "dmutex-doctor", Destination: &name,
			Usage: "the `NAME` of the lock to take, for users who may not take every lock",
		}),
		Action: func(ctx context.Context, c *cli.Command) error {
			config, err := resolveConfig(flags)
			if err != nil {
				return err
			}
			if err := validateNameToTake(name); err != nil {
				return err
			}
			report, err := examineStores(ctx, config, name)
			if err != nil {
				return err
			}
			for i := range report {
				report[i].Text += config.PasswordHint(report[i].Text)
			}
			err = exitForWriteError(printReport(c.Root().Writer, report, asJSON))
			if report.Broken() {
				return &exitError{code: codeUnreachable}
			}
			return err
		},
	}
}

// examineStores checks each store. During a move, it also checks the old and the new store
// together.
func examineStores(ctx context.Context, config backends.Config, name string) (report doctor.Report, err error) {
	stores := config.Stores()
	if len(stores) == 1 {
		return examineStore(ctx, config, name)
	}
	for i, label := range []string{"old store", "new store"} {
		found, err := examineStore(ctx, stores[i], name)
		if err != nil {
			return nil, err
		}
		for _, f := range found {
			f.Server = cmp.Or(f.Server, label)
			report = append(report, f)
		}
	}
	if report.Broken() || !report.AllowsTrial() {
		return report, nil
	}
	var together doctor.Report
	if b, err := config.Open(ctx, slog.New(slog.DiscardHandler)); err != nil {
		together.AddRefusal(err)
	} else {
		defer b.Close(ctx)
		together.TryLocks(ctx, b, name)
	}
	return append(report, together...), nil
}

// examineStore checks the servers of one store, and then whether locks work.
func examineStore(ctx context.Context, config backends.Config, name string) (doctor.Report, error) {
	report := doctor.Report(config.Examine(ctx, name))
	if !report.AllowsTrial() {
		return report, nil
	}
	var log doctor.Log
	b, err := config.Open(ctx, slog.New(&log))
	if isUsageError(err) {
		return nil, toExitError(err)
	} else if err != nil {
		report.AddRefusal(err)
		return report, nil
	}
	defer b.Close(ctx)
	report.TryLocks(ctx, b, name)
	report.AddLog(&log)
	return report, nil
}

var verdictStyles = map[doctor.Verdict]struct{ word, colour string }{
	doctor.Healthy: {"healthy", "32"},
	doctor.AtRisk:  {"AT RISK", "33"},
	doctor.Broken:  {"BROKEN", "31"},
	doctor.Unknown: {"unknown", "2"},
}

// printReport prints a line for each finding.
func printReport(w io.Writer, report doctor.Report, asJSON bool) error {
	width := len("locks")
	for _, f := range report {
		width = max(width, len(f.Server))
	}
	var b strings.Builder
	for _, f := range report {
		if asJSON {
			if err := text.WriteJSON(&b, f); err != nil {
				return err
			}
			continue
		}
		v := verdictStyles[f.Verdict]
		word := fmt.Sprintf("%-7s", v.word)
		if wantsColour(w) {
			word = "\x1b[" + v.colour + "m" + word + "\x1b[0m"
		}
		fmt.Fprintf(&b, "%-*s  %s  %s\n", width, text.Escape(cmp.Or(f.Server, "locks")), word, text.Escape(f.Text))
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// wantsColour reports whether w is a terminal whose user wants colours (no-color.org).
func wantsColour(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && isTerminal(f) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
}
