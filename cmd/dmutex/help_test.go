//go:build unix

package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func outputOf(t *testing.T, args ...string) string {
	t.Helper()
	p := startDmutex(t, args...)
	p.wantExit(0, "")
	return p.stdout.String()
}

// The table of exit codes is in the help, the manual page and doc/dmutex.md.
func TestHelpHasAllExitCodes(t *testing.T) {
	t.Parallel()
	doc, err := os.ReadFile("../../doc/dmutex.md")
	if err != nil {
		t.Fatal(err)
	}
	help, man := outputOf(t, "run", "--help"), outputOf(t, "man")
	for _, code := range []string{"0 to 255", "64", "69", "75", "76", "126, 127", "128+N"} {
		if !strings.Contains(help, "\n      "+code+" ") || !strings.Contains(man, "\n   "+code+" ") {
			t.Errorf("exit code %s is not in the help, or not in the manual page", code)
		}
		if !strings.Contains(string(doc), "\n| "+code+" | ") {
			t.Errorf("exit code %s is not in doc/dmutex.md", code)
		}
	}
	if !strings.Contains(outputOf(t), "dmutex run -n --min-hold 5m") {
		t.Error("dmutex alone does not show how it is used")
	}
}

func TestManualPageIsWellFormed(t *testing.T) {
	t.Parallel()
	man, err := exec.LookPath("groff")
	if err != nil {
		t.Skip("not checked: the manual page, for want of groff")
	}
	cmd := exec.Command(man, "-man", "-Tutf8", "-ww", "-z")
	cmd.Stdin = strings.NewReader(outputOf(t, "man"))
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("%v: %s", err, out)
	}
}

func TestCompletionOffersFlagsAndRunsNothing(t *testing.T) {
	t.Parallel()
	for _, sh := range []string{"bash", "zsh", "fish", "pwsh"} {
		if !strings.Contains(outputOf(t, "completion", sh), "--generate-shell-completion") {
			t.Errorf("no completion for %s", sh)
		}
	}
	if got := outputOf(t, "run", "--min", "--generate-shell-completion"); !strings.Contains(got, "--min-hold") {
		t.Errorf("--min is completed by %q", got)
	}
	// Completion must not run the job.
	flags := []string{"--backend", "file://" + t.TempDir()}
	if got := outputOf(t, runArgs(flags, "a", "--", "echo", "ran", "--generate-shell-completion")...); got != "" {
		t.Errorf("the command was run: %q", got)
	}
}

func TestHelpOfEachCommandFits80Columns(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	root := outputOf(t, "help")
	_, table, _ := strings.Cut(root, "COMMANDS:\n")
	table, _, _ = strings.Cut(table, "\n\n")
	all := []string{root}
	for line := range strings.Lines(table) {
		all = append(all, outputOf(t, "help", strings.Fields(line)[0]))
	}
	if len(all) < 10 || all[1] != outputOf(t, "run", "--help") {
		t.Fatalf("got %d pages, want one for each command, the same as with --help", len(all))
	}
	for line := range strings.Lines(strings.Join(all, "")) {
		if len(line) > 80+1 {
			t.Errorf("too long: %s", line)
		}
	}
}

// A shell alias such as "dmutex --config FILE" puts options before every command, so commands like
// help must ignore them.
func TestCommandWithoutOptionsIgnoresLeadingOptions(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"help", "run"}, {"--help"}, {"--version"}, {"completion", "bash"}} {
		if got := outputOf(t, append([]string{"--local"}, args...)...); got != outputOf(t, args...) {
			t.Errorf("dmutex --local %q printed %q", args, got)
		}
	}
}
