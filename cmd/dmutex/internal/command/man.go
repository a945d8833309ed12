package command

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/urfave/cli/v3"
)

func manCommand() *cli.Command {
	return &cli.Command{
		Name:        "man",
		Usage:       "print the manual page",
		UsageText:   "dmutex man >/usr/local/share/man/man1/dmutex.1",
		Description: "Prints the help of all commands as a page for man.",
		Action: func(_ context.Context, c *cli.Command) error {
			return exitForWriteError(writeManPage(c.Root().Writer, c.Root()))
		},
	}
}

// writeManPage writes the help of each command in roff.
func writeManPage(w io.Writer, root *cli.Command) error {
	var b strings.Builder
	fmt.Fprintf(&b, ".TH DMUTEX 1 \"\" %s\n.SH NAME\ndmutex \\- %s\n.SH SYNOPSIS\n.nf\n", quoteRoff(root.Version), escapeRoff(root.Usage))
	var commands []*cli.Command
	for _, c := range root.VisibleCommands() {
		if c.UsageText != "" {
			commands = append(commands, c)
			fmt.Fprintln(&b, escapeRoff(c.UsageText))
		}
	}
	fmt.Fprintf(&b, ".fi\n.SH DESCRIPTION\n.nf\n%s\n.fi\n", escapeRoff(root.Description))
	for _, c := range commands {
		fmt.Fprintf(&b, ".SH %s\n.nf\n%s\n.fi\n", quoteRoff("dmutex "+c.Name), escapeRoff(strings.TrimSuffix(wrapParagraphs("", c.Description), "\n")))
		for _, f := range c.VisibleFlags() {
			names, usage := describeFlag(f)
			fmt.Fprintf(&b, ".TP\n.B %s\n%s\n", quoteRoff(names), escapeRoff(usage))
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

var roffEscaper = strings.NewReplacer(`\`, `\e`, "-", `\-`)

// roffRequest matches a dot or a quote at the start of a line, which roff treats as a request.
var roffRequest = regexp.MustCompile(`(?m)^[.']`)

func escapeRoff(text string) string {
	return roffRequest.ReplaceAllString(roffEscaper.Replace(text), `\&$0`)
}

// quoteRoff quotes an argument of a roff request.
func quoteRoff(text string) string {
	return `"` + strings.ReplaceAll(escapeRoff(text), `"`, `""`) + `"`
}
