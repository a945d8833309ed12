// Prune removes everything from a folder's test files except the functions that match a pattern,
// and the declarations that they need:
//
//	prune '^Example' FOLDER…
//
// scripts/examples.sh runs it on a copy of the source. Examples share files and helpers with tests
// that use their package's internals, and those tests don't compile in another module.
package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: prune REGEXP FOLDER…")
	}
	for _, dir := range os.Args[2:] {
		if err := prune(dir, regexp.MustCompile(os.Args[1])); err != nil {
			log.Fatal(err)
		}
	}
}

func prune(dir string, wanted *regexp.Regexp) error {
	names, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return err
	}
	fset, files := token.NewFileSet(), make([]*ast.File, len(names))
	for i, name := range names {
		if files[i], err = parser.ParseFile(fset, name, nil, 0); err != nil {
			return err
		}
	}
	// Ignore type errors, which are expected because all imported packages are empty. The checker
	// still resolves the names that this package declares.
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	_, _ = (&types.Config{Importer: emptyPackages{}, Error: func(error) {}}).Check(dir, fset, files, info)
	unused := unreachable(declarations(files), info, wanted)
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		for _, d := range slices.Backward(unused) {
			if at := fset.Position(d.Pos()); at.Filename == name {
				text = slices.Delete(text, at.Offset, fset.Position(d.End()).Offset)
			}
		}
		if err := os.WriteFile(name, text, 0o666); err != nil {
			return err
		}
	}
	return nil
}

// declarations lists the declarations and imports that can be removed individually, in source
// order.
func declarations(files []*ast.File) (all []ast.Node) {
	for _, f := range files {
		for _, d := range f.Decls {
			if g, ok := d.(*ast.GenDecl); ok && g.Tok == token.IMPORT && g.Lparen.IsValid() {
				for _, spec := range g.Specs {
					all = append(all, spec)
				}
			} else {
				all = append(all, d)
			}
		}
	}
	return all
}

// unreachable returns the declarations that no function matching wanted uses, directly or
// indirectly. If a type is used, all its methods count as used.
func unreachable(all []ast.Node, info *types.Info, wanted *regexp.Regexp) []ast.Node {
	var used []token.Pos
	needed := func(d ast.Node) bool {
		switch f, ok := d.(*ast.FuncDecl); {
		case ok && f.Recv != nil:
			return slices.Contains(used, referencedPositions(f.Recv, info)[0])
		case ok && (wanted.MatchString(f.Name.Name) || f.Name.Name == "init"):
			return true
		}
		return slices.ContainsFunc(used, func(at token.Pos) bool { return d.Pos() <= at && at < d.End() })
	}
	for i := slices.IndexFunc(all, needed); i >= 0; i = slices.IndexFunc(all, needed) {
		used = append(used, referencedPositions(all[i], info)...)
		all = slices.Delete(all, i, i+1)
	}
	return all
}

// referencedPositions returns where the names in n are declared.
func referencedPositions(n ast.Node, info *types.Info) (at []token.Pos) {
	for n := range ast.Preorder(n) {
		if name, ok := n.(*ast.Ident); ok && info.Uses[name] != nil {
			at = append(at, info.Uses[name].Pos())
		}
	}
	return at
}

// emptyPackages is an importer that returns empty packages, each named after its import path.
type emptyPackages struct{}

var majorVersion = regexp.MustCompile(`/v\d+$`)

func (emptyPackages) Import(from string) (*types.Package, error) {
	p := types.NewPackage(from, strings.TrimPrefix(path.Base(majorVersion.ReplaceAllString(from, "")), "go-"))
	p.MarkComplete()
	return p, nil
}
