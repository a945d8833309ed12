package layers

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

// An error that matches go-redis's Nil need not be a reply, so only package redisclient may test
// for it.
func TestOnlyRedisclientTestsForNil(t *testing.T) {
	for _, p := range listPackages(t, ".") {
		name, _ := relativePath(p.ImportPath)
		if l := layerOf(name); l == rigLayer || l == testLayer || name == "internal/redisclient" {
			continue
		}
		for _, file := range p.GoFiles {
			if mentionsNil(t, filepath.Join(p.Dir, file), nil) {
				t.Errorf("%s/%s tests for go-redis's Nil: use redisclient.IsNil", name, file)
			}
		}
	}
}

// mentionsNil reports whether a file names go-redis 9's Nil, or has its text in a string. If source
// is nil, the file is read.
func mentionsNil(t *testing.T, path string, source any) (found bool) {
	file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var goRedis string // the name under which the file imports it
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ImportSpec:
			if n.Path.Value == `"github.com/redis/go-redis/v9"` {
				goRedis = cmp.Or(n.Name, ast.NewIdent("redis")).Name
			}
		case *ast.SelectorExpr:
			pkg, ok := n.X.(*ast.Ident)
			found = found || ok && pkg.Name == goRedis && n.Sel.Name == "Nil"
		case *ast.BasicLit:
			found = found || strings.Contains(n.Value, "redis: nil")
		}
		return true
	})
	return found
}

func TestMentionsOfNilAreFound(t *testing.T) {
	for source, want := range map[string]bool{
		`import r "github.com/redis/go-redis/v9"; var _ = errors.Is(err, r.Nil)`: true,
		`import "github.com/redis/go-redis/v9"; var _ = err == redis.Nil`:        true,
		`var _ = err.Error() == "redis: nil"`:                                    true,
		`import "github.com/go-redis/redis/v8"; var _ = err == redis.Nil`:        false,
	} {
		if got := mentionsNil(t, "", "package p; "+source); got != want {
			t.Errorf("%s: got %v, want %v", source, got, want)
		}
	}
}
