package command

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"
)

const helpWidth = 80

func helpCommand() *cli.Command {
	return &cli.Command{
		Name:        "help",
		Usage:       "explain a command",
		UsageText:   "dmutex help [COMMAND]",
		Description: "Lists the commands, or explains one of them.",
		Action:      showHelp,
	}
}

// showHelp prints the help for the command that the first argument names, or else for dmutex
// itself.
func showHelp(_ context.Context, c *cli.Command) error {
	about := c.Root()
	if c.Args().Present() {
		if about = about.Command(c.Args().First()); about == nil {
			return fmt.Errorf("there is no command %q", c.Args().First())
		}
	}
	printHelp(c.Root().Writer, "", about)
	return nil
}

// printHelp is a cli.HelpPrinter. It replaces package cli's printer, which does not wrap the text
// of flags that are listed under a heading.
func printHelp(w io.Writer, _ string, data any) {
	c := data.(*cli.Command)
	var b strings.Builder
	fmt.Fprintf(&b, "NAME:\n%s", wrapText("   ", c.FullName()+" - "+c.Usage))
	if c.UsageText != "" {
		fmt.Fprintf(&b, "\nUSAGE:\n   %s\n", c.UsageText)
	}
	fmt.Fprintf(&b, "\nDESCRIPTION:\n%s", wrapParagraphs("   ", c.Description))
	for i, sub := range c.VisibleCommands() {
		if i == 0 {
			b.WriteString("\nCOMMANDS:\n")
		}
		b.WriteString(wrapText(fmt.Sprintf("   %-13s", sub.Name), sub.Usage))
	}
	var headings []string
	for _, f := range c.VisibleFlags() {
		if !slices.Contains(headings, headingOf(f)) {
			headings = append(headings, headingOf(f))
		}
	}
	for _, heading := range headings {
		fmt.Fprintf(&b, "\n%s:\n", strings.ToUpper(heading))
		for _, f := range c.VisibleFlags() {
			if names, usage := describeFlag(f); headingOf(f) == heading {
				fmt.Fprintf(&b, "   %s\n%s", names, wrapText("        ", usage))
			}
		}
	}
	_, _ = io.WriteString(w, b.String())
}

func headingOf(f cli.Flag) string { return cmp.Or(f.(cli.CategorizableFlag).GetCategory(), "Options") }

func describeFlag(f cli.Flag) (names, usage string) {
	names, usage, _ = strings.Cut(f.String(), "\t")
	return strings.TrimSpace(names), strings.TrimSpace(usage)
}

// wrapParagraphs indents each line of a description, and wraps it. Lines that are indented already
// are examples or tables, and stay as they are.
func wrapParagraphs(indent, description string) string {
	var b strings.Builder
	for line := range strings.SplitSeq(description, "\n") {
		switch {
		case line == "":
			b.WriteString("\n")
		case line[0] == ' ':
			b.WriteString(indent + line + "\n")
		default:
			b.WriteString(wrapText(indent, line))
		}
	}
	return b.String()
}

// wrapText breaks ASCII text into lines. The first line begins with prefix, and the others are
// indented to the same width.
func wrapText(prefix, text string) string {
	var lines string
	line := prefix
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0:
		case len(line)+1+len(word) > helpWidth:
			lines, line = lines+line+"\n", strings.Repeat(" ", len(prefix))
		default:
			line += " "
		}
		line += word
	}
	return lines + line + "\n"
}
