// Package mutation makes small changes (mutants) to Go source by fixed rules. Its test counts the
// mutants that the suite detects, to score the suite on bugs that were not chosen by hand.
package mutation

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
)

// Mutant is one change in the body of a function.
type Mutant struct {
	// Name describes the change without a line number, so it outlasts edits elsewhere in the file.
	Name string

	function *ast.FuncDecl
	body     string
}

// edit replaces the source of a node.
type edit struct {
	node ast.Node
	text string
}

// File is a parsed source file.
type File struct {
	set    *token.FileSet
	syntax *ast.File
	source string
}

// Parse parses the source of a file.
func Parse(source string) (*File, error) {
	f := &File{set: token.NewFileSet(), source: source}
	var err error
	f.syntax, err = parser.ParseFile(f.set, "", source, parser.SkipObjectResolution)
	return f, err
}

func (f *File) offset(p token.Pos) int { return f.set.Position(p).Offset }

func (f *File) between(from, to token.Pos) string { return f.source[f.offset(from):f.offset(to)] }

func (f *File) text(n ast.Node) string { return f.between(n.Pos(), n.End()) }

// Mutants returns the mutants of the methods of the named types. Each mutant is syntactically
// valid, but many don't compile, since the mutation rules ignore types.
func (f *File) Mutants(receivers ...string) (all []Mutant) {
	count := make(map[string]int)
	for _, d := range f.syntax.Decls {
		function, ok := d.(*ast.FuncDecl)
		if !ok || function.Recv == nil || !slices.Contains(receivers, strings.TrimPrefix(f.text(function.Recv.List[0].Type), "*")) {
			continue
		}
		ast.PreorderStack(function.Body, nil, func(n ast.Node, parents []ast.Node) bool {
			for _, e := range f.edits(n, parents) {
				body := f.between(function.Body.Pos(), e.node.Pos()) + e.text + f.between(e.node.End(), function.Body.End())
				if _, err := parser.ParseExpr("func() " + body); err != nil {
					continue
				}
				name := fmt.Sprintf("%s: %s", function.Name, f.describe(e, parents))
				if count[name]++; count[name] > 1 {
					name += fmt.Sprintf(" (%d)", count[name])
				}
				all = append(all, Mutant{name, function, body})
			}
			return true
		})
	}
	return all
}

// describe returns the first line of the changed statement, with the change as [old => new].
func (f *File) describe(e edit, parents []ast.Node) string {
	if _, isStatement := e.node.(ast.Stmt); isStatement && strings.HasPrefix(e.text, deadCodePrefix) {
		return "without " + firstLine(f.text(e.node))
	}
	statement := e.node
	for _, p := range slices.Backward(parents) {
		if _, found := statement.(ast.Stmt); !found {
			statement = p
		}
	}
	before := f.between(statement.Pos(), e.node.Pos())
	before = before[strings.LastIndexByte(before, '\n')+1:]
	after := f.between(e.node.End(), statement.End())
	return strings.TrimSpace(fmt.Sprintf("%s[%s => %s]%s", before, firstLine(f.text(e.node)), firstLine(e.text), firstLine(after)))
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	line, _, _ = strings.Cut(line, " //")
	return strings.TrimSuffix(line, " {")
}

// Weave returns the file's source with all mutants in it. selector is the name of a string
// variable: at run time, the mutant whose Name equals its value is active. The compiler reports the
// errors of mutants[i] under the file name mutant<i>.
func (f *File) Weave(mutants []Mutant, selector string) string {
	var woven strings.Builder
	done := 0
	for i, m := range mutants {
		start := f.offset(m.function.Body.Lbrace) + 1
		woven.WriteString(f.source[done:start])
		done = start

		call := fmt.Sprintf("func() %s(); return", m.body)
		if results := m.function.Type.Results; results != nil {
			call = fmt.Sprintf("return func() %s %s()", f.text(results), m.body)
		}
		fmt.Fprintf(&woven, "\n//line mutant%d:1\nif %s == %q { %s }\n//line original:1\n", i, selector, m.Name, call)
	}
	return woven.String() + f.source[done:]
}
