package sim_test

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// An edit replaces a piece of code that occurs exactly once in a scope. Code is compared token by
// token, so an edit still applies after its code has got new comments or line breaks, or has moved
// to another file. Quote as little as possible.
type edit struct {
	scope    scope
	old, new string
}

// A scope is a package, with the packages in its internal directory and without tests.
type scope struct {
	dir      string // relative to the module
	function string // if set, only functions and methods of this name
}

// in narrows the scope to a function, for code that occurs elsewhere too.
func (s scope) in(function string) scope { return scope{s.dir, function} }

// plant writes the edited files, and returns an overlay for go build that puts them in place.
func plant(t *testing.T, edits []edit) string {
	t.Helper()
	edited := make(map[string]*source)
	for _, e := range edits {
		files, err := sourcesOf(e.scope.dir)
		if err != nil {
			t.Fatal(err)
		}
		for i, f := range files {
			if newer, ok := edited[f.path]; ok {
				files[i] = newer
			}
		}
		f, err := e.apply(files)
		if err != nil {
			t.Fatal(err)
		}
		edited[f.path] = f
	}

	dir := t.TempDir()
	write := func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := make(map[string]string)
	for path, f := range edited {
		name := fmt.Sprint(len(replace), "_", filepath.Base(path))
		replace[path] = write(name, []byte(f.text))
	}
	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		t.Fatal(err)
	}
	return write("overlay.json", overlay)
}

// apply returns an edited copy of the file that contains the old code.
func (e edit) apply(files []*source) (*source, error) {
	old := lex(e.old)
	var places []string
	var path, text string
	for _, f := range files {
		for _, match := range f.find(old) {
			from, to := match[0].offset, match[len(match)-1].end()
			function := f.functionAt(from)
			if e.scope.function != "" && e.scope.function != function {
				continue
			}
			places = append(places, filepath.Base(f.path)+":"+function)
			path = f.path
			text = f.text[:from] + strings.TrimSpace(e.new) + f.text[to:]
		}
	}
	if len(places) != 1 {
		return nil, fmt.Errorf("%v has this %d times %v, want once; plant the fault anew:\n%s", e.scope, len(places), places, e.old)
	}
	return parse(path, text)
}

// A source is a parsed Go file.
type source struct {
	path, text string
	syntax     *ast.File
	lexemes    []lexeme
}

// parsed maps a directory to its []*source, since a hundred edits look at the same few packages.
var parsed sync.Map

// sourcesOf returns the files of a scope's directory, in a slice that the caller may change.
func sourcesOf(dir string) ([]*source, error) {
	if files, ok := parsed.Load(dir); ok {
		return slices.Clone(files.([]*source)), nil
	}
	top, err := filepath.Abs(filepath.Join(root, dir))
	if err != nil {
		return nil, err
	}
	var files []*source
	err = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && filepath.Dir(path) == top && entry.Name() != "internal":
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go"), strings.HasSuffix(path, "_test.go"):
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		f, err := parse(path, string(text))
		files = append(files, f)
		return err
	})
	if err != nil {
		return nil, err
	}
	parsed.Store(dir, files)
	return slices.Clone(files), nil
}

func parse(path, text string) (*source, error) {
	syntax, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	return &source{path, text, syntax, lex(text)}, nil
}

// find returns each occurrence of code in the file.
func (s *source) find(code []lexeme) (matches [][]lexeme) {
	same := func(a, b lexeme) bool { return a.text == b.text }
	for i := range len(s.lexemes) - len(code) + 1 {
		if window := s.lexemes[i : i+len(code)]; slices.EqualFunc(window, code, same) {
			matches = append(matches, window)
		}
	}
	return matches
}

// functionAt returns the name of the function around an offset, or "" if there is none.
func (s *source) functionAt(offset int) string {
	pos := s.syntax.FileStart + token.Pos(offset)
	for _, decl := range s.syntax.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Pos() <= pos && pos < f.End() {
			return f.Name.Name
		}
	}
	return ""
}

// A lexeme is the text of one token.
type lexeme struct {
	text   string
	offset int
}

func (l lexeme) end() int { return l.offset + len(l.text) }

// lex splits code into tokens, and drops those that depend on layout: comments, the semicolons
// that stand for ends of lines, and trailing commas.
func lex(code string) (all []lexeme) {
	file := token.NewFileSet().AddFile("", -1, len(code))
	var s scanner.Scanner
	s.Init(file, []byte(code), nil, 0)
	var previous token.Token
	for {
		pos, tok, text := s.Scan()
		switch {
		case tok == token.EOF:
			return all
		case text == "\n":
			continue
		case previous == token.COMMA && (tok == token.RPAREN || tok == token.RBRACE):
			all = all[:len(all)-1]
		}
		if text == "" {
			text = tok.String()
		}
		all = append(all, lexeme{text, file.Offset(pos)})
		previous = tok
	}
}

func TestEditFindsCodeByItsTokens(t *testing.T) {
	const call = "f(\n\t1, // one\n\t2,\n)"
	const text = "package p\n// g() is quoted here.\nfunc a() { " + call + "; n++ }\nfunc b() { n++; gg() }\n"
	file, err := parse("p.go", text)
	if err != nil {
		t.Fatal(err)
	}
	var all scope
	for name, c := range map[string]struct {
		edit edit
		want string // empty for an error
	}{
		"another layout":             {edit{all, "f(1, 2)", "h()"}, strings.Replace(text, call, "h()", 1)},
		"in one function":            {edit{all.in("b"), "n++", "n--"}, strings.Replace(text, "n++; gg", "n--; gg", 1)},
		"in two functions":           {edit: edit{all, "n++", "n--"}},
		"in a comment, or in a name": {edit: edit{all, "g()", "h()"}},
		"a syntax error":             {edit: edit{all, "gg()", "gg("}},
	} {
		got := ""
		edited, err := c.edit.apply([]*source{file})
		if err == nil {
			got = edited.text
		}
		if got != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}
