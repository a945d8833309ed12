// Package plant puts deliberate mistakes into a build, to show that a check finds them.
package plant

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

// An Edit replaces a piece of code that occurs exactly once in a package. The search includes the
// packages in its internal directory, and excludes tests. Code is compared token by token, so an
// edit still applies after its code has got new comments or line breaks, or has moved to another
// file. Quote as little as possible.
type Edit struct {
	Dir      string // the package's directory, relative to the working directory
	Function string // if set, only functions and methods of this name are searched
	Old, New string

	// InString says that Old is part of a string literal, such as a Lua script. Old is then matched
	// byte by byte, not as Go tokens.
	InString bool
}

// Overlay writes edited copies of the source files, and returns the path of a file for go build
// -overlay that substitutes the copies for the originals. It fails the test if an edit does not
// apply.
func Overlay(t *testing.T, edits ...Edit) string {
	t.Helper()
	edited := make(map[string]*sourceFile)
	for _, e := range edits {
		files, err := sourcesOf(e.Dir)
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
func (e Edit) apply(files []*sourceFile) (*sourceFile, error) {
	var places []string
	var path, text string
	for _, f := range files {
		for _, match := range e.matches(f) {
			from, to := match.from, match.to
			function := f.functionAt(from)
			if e.Function != "" && e.Function != function {
				continue
			}
			places = append(places, filepath.Base(f.path)+":"+function)
			path = f.path
			text = f.text[:from] + strings.TrimSpace(e.New) + f.text[to:]
		}
	}
	if len(places) != 1 {
		return nil, fmt.Errorf("%v has this %d times %v, want once; plant the fault anew:\n%s", strings.TrimSpace(e.Dir+" "+e.Function), len(places), places, e.Old)
	}
	return parse(path, text)
}

// byteRange is a range of bytes in a file.
type byteRange struct{ from, to int }

// matches returns each occurrence of the old code in a file.
func (e Edit) matches(f *sourceFile) []byteRange {
	if e.InString {
		return f.findInStrings(e.Old)
	}
	return f.find(lex(e.Old))
}

// sourceFile is a parsed Go file.
type sourceFile struct {
	path, text string
	syntax     *ast.File
	lexemes    []lexeme
}

// sourceCache maps a directory to its []*sourceFile, since a hundred edits look at the same few
// packages.
var sourceCache sync.Map

// sourcesOf returns the files of an edit's directory, in a slice that the caller may change.
func sourcesOf(dir string) ([]*sourceFile, error) {
	if files, ok := sourceCache.Load(dir); ok {
		return slices.Clone(files.([]*sourceFile)), nil
	}
	top, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	var files []*sourceFile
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
	sourceCache.Store(dir, files)
	return slices.Clone(files), nil
}

func parse(path, text string) (*sourceFile, error) {
	syntax, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	return &sourceFile{path, text, syntax, lex(text)}, nil
}

// find returns each occurrence of code in the file.
func (s *sourceFile) find(code []lexeme) (matches []byteRange) {
	same := func(a, b lexeme) bool { return a.text == b.text }
	for i := range len(s.lexemes) - len(code) + 1 {
		if window := s.lexemes[i : i+len(code)]; slices.EqualFunc(window, code, same) {
			matches = append(matches, byteRange{window[0].offset, window[len(window)-1].end()})
		}
	}
	return matches
}

// findInStrings returns each occurrence of text in the file's string literals.
func (s *sourceFile) findInStrings(text string) (matches []byteRange) {
	for _, l := range s.lexemes {
		if l.text[0] != '"' && l.text[0] != '`' {
			continue
		}
		for from := l.offset; from < l.end(); from++ {
			if strings.HasPrefix(s.text[from:l.end()], text) {
				matches = append(matches, byteRange{from, from + len(text)})
			}
		}
	}
	return matches
}

// functionAt returns the name of the function around an offset, or "" if there is none.
func (s *sourceFile) functionAt(offset int) string {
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
