package manual_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const repoRoot = "../../.."

// readPages returns the texts of all Markdown files of the repository, keyed by their paths from
// the root.
func readPages(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	repository := os.DirFS(repoRoot)
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		// Skip hidden folders, such as .git and .cache.
		case d.IsDir() && name != "." && strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		case d.IsDir() || filepath.Ext(name) != ".md":
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		all[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"README.md", "doc/dev/design.md", "test/faults/sim/README.md"} {
		if all[name] == "" {
			t.Fatalf("%s is missing among %d pages", name, len(all))
		}
	}
	return all
}

var codeBlockPattern = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

// codeBlocks returns the fenced blocks of a page in a language.
func codeBlocks(page, language string) (all []string) {
	for _, m := range codeBlockPattern.FindAllStringSubmatch(page, -1) {
		if m[1] == language {
			all = append(all, m[2])
		}
	}
	return all
}

// readGoFiles returns the Go files here, which the tests compile and run.
func readGoFiles(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		text, err := os.ReadFile(path)
		all[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// Each Go block of a page has to match whole lines of one file here, either as it is or indented by
// one tab. A block with a package clause has to match a whole file.
func TestEveryGoBlockIsCompiledAndRun(t *testing.T) {
	files := readGoFiles(t)
	find := func(block string) bool {
		for _, text := range files {
			if strings.HasPrefix(block, "package ") || strings.Contains(block, "\npackage ") {
				if text == block {
					return true
				}
			} else if strings.Contains("\n"+text, "\n"+block) || strings.Contains("\n"+text, "\n"+indent(block)) {
				return true
			}
		}
		return false
	}
	found := 0
	for name, page := range readPages(t) {
		for _, block := range codeBlocks(page, "go") {
			found++
			if !find(block) {
				t.Errorf("no file in test/repo/manual has this block of %s:\n%s", name, block)
			}
		}
	}
	if found < 6 {
		t.Errorf("%d Go blocks were found; were the pages read correctly?", found)
	}
}

func indent(block string) string {
	return regexp.MustCompile(`(?m)^(.)`).ReplaceAllString(block, "\t$1")
}

// The README shows the real output of each command, except for times and for names that may vary. A
// line "…" stands for any lines.
func TestCommandsPrintWhatThePagesShow(t *testing.T) {
	const prompt = "$ go run "
	ran := 0
	all := readPages(t)
	for _, block := range codeBlocks(all["README.md"], "text") {
		command, want, _ := strings.Cut(block, "\n")
		path, ok := strings.CutPrefix(command, prompt)
		if !ok {
			t.Errorf("a text block does not begin with a command: %q", command)
			continue
		}
		ran++
		var out string
		for range 3 { // retry, since a stall of a second changes the output
			if out = goRun(t, path); matchesWithEllipses(stripVaryingParts(out), stripVaryingParts(want)) {
				break
			}
		}
		if !matchesWithEllipses(stripVaryingParts(out), stripVaryingParts(want)) {
			t.Errorf("%s prints\n%s\nthe page shows\n%s", command, out, want)
		}
	}
	if ran == 0 {
		t.Error("no command was run")
	}
}

func goRun(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"run"}, args...)...)
	cmd.Dir = repoRoot
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("go run %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func stripVaryingParts(out string) string {
	out = regexp.MustCompile(` +\d+\.\d ms  `).ReplaceAllString(out, ": ") // a span's duration
	return regexp.MustCompile(`(?m)^ *\d+ ms  (token \d+)  (ann|bob|cid) `).ReplaceAllString(out, "$1 ")
}

// matchesWithEllipses reports whether out equals want, where a line "…" in want stands for any
// number of lines.
func matchesWithEllipses(out, want string) bool {
	pattern := "\n" + regexp.QuoteMeta(want)
	pattern = strings.ReplaceAll(pattern, "\n…\n", "\n(?:.*\n)*?")
	return regexp.MustCompile("^" + pattern + "$").MatchString("\n" + out)
}

func TestEllipsisMatchesAnyLines(t *testing.T) {
	const out = "a\nb\nc\nd\n"
	for want, ok := range map[string]bool{
		out: true, "a\n…\nd\n": true, "…\nc\nd\n": true, "a\nb\nc\nd\n…\n": true, "…\n": true,
		"a\n…\nc\n": false, "b\n…\n": false, "a\n…\nx\nd\n": false, "": false,
	} {
		if matchesWithEllipses(out, want) != ok {
			t.Errorf("%q shows %q: %v", want, out, !ok)
		}
	}
}
