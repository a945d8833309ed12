package manual_test

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
)

// Every relative link of a page leads to an existing file. If the link has a #fragment, the file
// has that heading.
func TestRelativeLinksResolve(t *testing.T) {
	all, found := readPages(t), 0
	for name, page := range all {
		for _, link := range relativeLinks(page) {
			found++
			if err := checkLink(all, name, link); err != nil {
				t.Errorf("%s: link %q: %v", name, link, err)
			}
		}
	}
	if found < 20 {
		t.Errorf("%d links were found; were the pages read correctly?", found)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	all := map[string]string{
		"README.md":       "# Top\n",
		"doc/backends.md": "# `New`, and *old* ones\n\n## Twice\n\n```sh\n# comment\n```\n\n## Twice\n",
	}
	for link, ok := range map[string]bool{
		"#new-and-old-ones": true, "backends.md#twice-1": true, "../README.md#top": true, "../go.mod": true, "../mutex": true,
		"#comment": false, "backends.md#twice-2": false, "README.md": false, "../README.md#new": false, "../none.go": false,
	} {
		if err := checkLink(all, "doc/backends.md", link); (err == nil) != ok {
			t.Errorf("%q: %v", link, err)
		}
	}
	if got := relativeLinks("[a](b.md) `[c](d.md)` [e](https://example.com) ![f](g.svg)\n```go\nm[h](i)\n```\n"); fmt.Sprint(got) != "[b.md g.svg]" {
		t.Errorf("the links are %q", got)
	}
}

// relativeLinks returns the relative links of a page, except for those inside code.
func relativeLinks(page string) (all []string) {
	page = regexp.MustCompile("`[^`\n]*`").ReplaceAllString(codeBlockPattern.ReplaceAllString(page, ""), "")
	for _, m := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(page, -1) {
		if !strings.Contains(m[1], "://") && !strings.HasPrefix(m[1], "mailto:") {
			all = append(all, m[1])
		}
	}
	return all
}

// checkLink returns an error if link, which appears in the page named from, is broken.
func checkLink(all map[string]string, from, link string) error {
	file, heading, inside := strings.Cut(link, "#")
	target := from
	if file != "" {
		target = path.Join(path.Dir(from), file)
	}
	if _, err := os.Stat(filepath.Join(repoRoot, target)); err != nil && all[target] == "" {
		return err
	}
	if inside && !headingAnchors(all[target])[heading] {
		return fmt.Errorf("%s has no heading #%s", target, heading)
	}
	return nil
}

// headingAnchors returns the anchors that GitHub generates for the headings of a page.
func headingAnchors(page string) map[string]bool {
	all := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^#+ +(.+)$`).FindAllStringSubmatch(codeBlockPattern.ReplaceAllString(page, ""), -1) {
		name := strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-', r == '_', unicode.IsLetter(r), unicode.IsDigit(r):
				return unicode.ToLower(r)
			}
			return -1
		}, m[1])
		unique := name
		for n := 1; all[unique]; n++ {
			unique = fmt.Sprintf("%s-%d", name, n)
		}
		all[unique] = true
	}
	return all
}

// Every page of doc/ that is mentioned in code, comments or scripts exists.
func TestDocPathsInSourceExist(t *testing.T) {
	named := regexp.MustCompile(`\bdoc/[\w/]+\.(md|svg|txt)\b`)
	err := filepath.WalkDir(repoRoot, func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && strings.HasPrefix(d.Name(), ".") && file != repoRoot && d.Name() != ".ci" && d.Name() != ".github":
			return filepath.SkipDir
		case d.IsDir() || filepath.Ext(file) != ".go" && filepath.Ext(file) != ".sh" && filepath.Ext(file) != ".lua" && d.Name() != "Makefile":
			return nil
		}
		text, err := os.ReadFile(file)
		for _, page := range named.FindAllString(string(text), -1) {
			if _, missing := os.Stat(filepath.Join(repoRoot, page)); missing != nil {
				t.Errorf("%s names %s, which does not exist", file, page)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
