package dropin

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	// These imports keep go mod tidy from dropping dependencies. The test program imports these
	// packages only after the test has rewritten its source, which go mod tidy never sees.
	_ "github.com/distmutex/distmutex/adapters/redsync/redis/goredisv8"
	_ "github.com/distmutex/distmutex/adapters/redsync/redis/redigo"
)

func TestAdaptersExportTheWholeOriginalAPI(t *testing.T) {
	t.Parallel()
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(strings.TrimSpace(commandOutput(t, "go", "list", raceFlag(), "-export", "-f", "{{.Export}}", path)))
	})
	for _, path := range []string{
		"github.com/go-redsync/redsync/v4",
		"github.com/go-redsync/redsync/v4/redis",
		"github.com/go-redsync/redsync/v4/redis/goredis/v9",
		"github.com/go-redsync/redsync/v4/redis/goredis/v8",
		"github.com/go-redsync/redsync/v4/redis/redigo",
		"github.com/bsm/redislock",
	} {
		got := exportedAPI(must(packages.Import(importRewriter.Replace(path))))
		want := exportedAPI(must(packages.Import(path)))
		if len(want) < 2 {
			t.Errorf("%s exports only %v", path, want)
		}
		for _, declaration := range want {
			if !slices.Contains(got, importRewriter.Replace(declaration)) {
				t.Errorf("missing: %s", declaration)
			}
		}
	}
}

// exportedAPI lists the declarations of a package, with the methods of its types.
func exportedAPI(p *types.Package) []string {
	all := []string{"package " + p.Name()}
	for _, name := range p.Scope().Names() {
		object := p.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		all = append(all, name+" "+describeType(object.Type().Underlying()))
		for _, receiver := range []types.Type{object.Type(), types.NewPointer(object.Type())} {
			for method := range types.NewMethodSet(receiver).Methods() {
				if method.Obj().Exported() {
					all = append(all, fmt.Sprintf("%v.%s %s", receiver, method.Obj().Name(), describeType(method.Type())))
				}
			}
		}
	}
	return all
}

// describeType describes a type without the names of parameters, and without private fields.
func describeType(t types.Type) string {
	var parts []string
	switch t := t.(type) {
	case *types.Signature:
		return fmt.Sprint("func", describeType(t.Params()), t.Variadic(), describeType(t.Results()))
	case *types.Interface:
		return fmt.Sprintf("interface with %d methods", t.NumMethods())
	case *types.Tuple:
		for v := range t.Variables() {
			parts = append(parts, v.Type().String())
		}
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() {
				parts = append(parts, field.String())
			}
		}
	default:
		return t.String()
	}
	return fmt.Sprint(parts)
}
