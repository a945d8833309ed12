package manual_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// catalogueRow is one line of a table of doc/dev/background/cases.md.
type catalogueRow struct {
	number    int
	laws      []int
	testNames []string
	result    string
}

// doc/dev/background/cases.md lists known bugs of other lock libraries. Each must appear once, with
// the law that it breaks, existing tests that cover it, and a result.
func TestCatalogueNamesATestForEveryKnownFailure(t *testing.T) {
	var numbers []int
	ids, laws := conformanceIDs(t), designLaws(t)
	for _, r := range readCatalogue(t) {
		if slices.Contains(numbers, r.number) {
			t.Errorf("two cases have the number %d", r.number)
		}
		numbers = append(numbers, r.number)
		if len(r.laws) == 0 || len(r.testNames) == 0 || r.result == "" {
			t.Errorf("case %d has %d laws, %d tests and the result %q", r.number, len(r.laws), len(r.testNames), r.result)
		}
		for _, law := range r.laws {
			if law < 1 || law > len(laws) {
				t.Errorf("case %d: there is no law %d", r.number, law)
			}
		}
		for _, name := range r.testNames {
			if !testExists(t, name, ids) {
				t.Errorf("case %d: there is no test %q", r.number, name)
			}
		}
	}
	if len(numbers) == 0 {
		t.Error("no case was found; was the page read correctly?")
	}
}

// doc/dev/design.md and the suite's report give the laws the same names, in the same order.
func TestDesignPageAndSuiteListTheSameLaws(t *testing.T) {
	source, err := os.ReadFile(filepath.Join(repoRoot, "conformance", "internal", "report", "laws.go"))
	if err != nil {
		t.Fatal(err)
	}
	var suite []string
	for _, m := range regexp.MustCompile(`(?m)^\t\{name: "([a-z ]+)", `).FindAllStringSubmatch(string(source), -1) {
		suite = append(suite, m[1])
	}
	if laws := designLaws(t); len(laws) != 19 || !slices.Equal(laws, suite) {
		t.Errorf("the laws of doc/dev/design.md are %q, those of the suite %q", laws, suite)
	}
}

// Every test that a page names exists.
func TestNamedTestsExist(t *testing.T) {
	ids, found := conformanceIDs(t), 0
	for name, page := range readPages(t) {
		for _, m := range regexp.MustCompile("`([a-z/]+\\.(?:Test|Fuzz|Example)\\w+|[a-z]+/[a-z-]+)`").FindAllStringSubmatch(page, -1) {
			if isID := !strings.Contains(m[1], "."); isID && name != "doc/dev/background/cases.md" {
				continue // on other pages, such a name is a package path
			}
			found++
			if !testExists(t, m[1], ids) {
				t.Errorf("%s: there is no test %q", name, m[1])
			}
		}
	}
	if found < 100 {
		t.Errorf("%d names of tests were found; were the pages read correctly?", found)
	}
}

// readCatalogue reads the tables of doc/dev/background/cases.md.
func readCatalogue(t *testing.T) (all []catalogueRow) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "doc", "dev", "background", "cases.md"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		number, err := strconv.Atoi(strings.TrimSpace(cells[0]))
		if err != nil {
			continue
		}
		if len(cells) != 5 {
			t.Errorf("case %d has %d columns, want 5", number, len(cells))
			continue
		}
		r := catalogueRow{number: number, result: strings.TrimSpace(cells[4])}
		for law := range strings.SplitSeq(cells[2], ",") {
			n, err := strconv.Atoi(strings.TrimSpace(law))
			if err != nil {
				t.Errorf("case %d: the law is %q", number, law)
			}
			r.laws = append(r.laws, n)
		}
		for name := range strings.SplitSeq(cells[3], ",") {
			r.testNames = append(r.testNames, strings.Trim(strings.TrimSpace(name), "`"))
		}
		all = append(all, r)
	}
	return all
}

// conformanceIDs returns the IDs of the conformance suite's cases, read from its source.
func conformanceIDs(t *testing.T) (ids []string) {
	t.Helper()
	inTest := regexp.MustCompile(`^[a-z]+/[a-z-]+$`)
	for _, f := range parseGoFiles(t, "conformance/internal/suite", func(name string) bool { return !strings.HasSuffix(name, "_test.go") }) {
		ast.Inspect(f, func(n ast.Node) bool {
			if lit, ok := n.(*ast.CompositeLit); ok && len(lit.Elts) > 3 {
				if id, ok := lit.Elts[0].(*ast.BasicLit); ok && id.Kind == token.STRING {
					if s, _ := strconv.Unquote(id.Value); inTest.MatchString(s) {
						ids = append(ids, s)
					}
				}
			}
			return true
		})
	}
	if len(ids) < 50 {
		t.Fatalf("only %d ids were found in package conformance", len(ids))
	}
	return ids
}

// testFuncsByFolder caches the names of the functions in each folder's test files.
var testFuncsByFolder = make(map[string]map[string]bool)

// testExists reports whether name is one of the conformance case IDs in ids, or names an existing
// test in the form "folder.TestName".
func testExists(t *testing.T, name string, ids []string) bool {
	t.Helper()
	folder, function, ok := strings.Cut(name, ".")
	if !ok {
		return slices.Contains(ids, name)
	}
	if testFuncsByFolder[folder] == nil {
		testFuncsByFolder[folder] = make(map[string]bool)
		for _, f := range parseGoFiles(t, folder, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			for _, d := range f.Decls {
				if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil {
					testFuncsByFolder[folder][fn.Name.Name] = true
				}
			}
		}
	}
	return testFuncsByFolder[folder][function] && regexp.MustCompile("^(Test|Fuzz|Example)").MatchString(function)
}

// parseGoFiles parses the Go files in folder whose names satisfy want. A missing folder has no
// files.
func parseGoFiles(t *testing.T, folder string, want func(name string) bool) (files []*ast.File) {
	t.Helper()
	entries, _ := os.ReadDir(filepath.Join(repoRoot, folder))
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".go" || !want(e.Name()) {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(repoRoot, folder, e.Name()), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	return files
}

// designLaws returns the names of the laws in doc/dev/design.md, in order.
func designLaws(t *testing.T) (names []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "doc", "dev", "design.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "## The laws\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for i, m := range regexp.MustCompile(`(?m)^(\d+)\. \*\*([A-Za-z ]+)\.\*\* \S`).FindAllStringSubmatch(section, -1) {
		if m[1] != strconv.Itoa(i+1) {
			t.Errorf("law %s stands at place %d", m[1], i+1)
		}
		names = append(names, strings.ToLower(m[2]))
	}
	return names
}
