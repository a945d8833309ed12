package interrupt

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

const modulePrefix = "github.com/distmutex/distmutex/"

// rowFiles are the files that define the test programs (rows) and the stores. A public function
// counts as covered if one of these files refers to it.
var rowFiles = []string{"calls_test.go", "readers_test.go", "locks_test.go", "sequences_test.go", "adapters_test.go", "stores_test.go", "run_test.go"}

// withoutRow lists the public functions that need no test program (row), as patterns of path.Match,
// grouped by the reason.
var withoutRow = map[string][]string{
	"it only sets options": {
		"mutex.*.WithDefaults", "adapters/*.Locker.With", "adapters/redsync.With*", "adapters/redsync.*.Apply",
		"adapters/redislock.*Backoff", "adapters/redislock.*Retry",
	},
	"it sends no request": {
		"mutex.Credential.Format", "mutex.Reporter.Report", "adapters/*.*.Context", "adapters/redsync/redis.NewScript",
		"backend.*.Unwrap",
	},
	"it calls only the user's database": {
		"adapters/migratelock.Driver.Open", "adapters/migratelock.Driver.Close", "adapters/migratelock.Driver.Run",
		"adapters/migratelock.Driver.*Version", "adapters/migratelock.Driver.Drop",
	},
	"every session calls it": {"backend.Resolve"},
	"it needs a real server, and puts its own client below a backend that has a row": {
		"backend/redis.Open", "backend/redis.OpenQuorum", "backend/sqldb.New",
	},
}

// Each entry point must be used by a test program (row). The entry points are the exported
// functions and methods of package mutex and the adapters, and the functions of the root module
// that create a backend or a layer.
func TestEachEntryPointHasATestProgram(t *testing.T) {
	effort.Full(t, "the list of entry points")
	api := loadAPI(t)
	used := api.usedIn(t, rowFiles)
	needed := map[string]bool{}
	for _, f := range api.entryPoints() {
		if used(f) {
			continue
		}
		if pattern := exemptionFor(nameOf(f)); pattern != "" {
			needed[pattern] = true
		} else {
			t.Errorf("%s has no row: call it in one of %v, or give a reason in withoutRow", nameOf(f), rowFiles)
		}
	}
	for _, patterns := range withoutRow {
		for _, pattern := range patterns {
			if !needed[pattern] {
				t.Errorf("withoutRow no longer needs %s", pattern)
			}
		}
	}
}

// exemptionFor returns the pattern in withoutRow that matches a function's name, or "".
func exemptionFor(name string) string {
	for _, patterns := range withoutRow {
		for _, pattern := range patterns {
			if must(path.Match(pattern, name)) {
				return pattern
			}
		}
	}
	return ""
}

// nameOf returns a name such as adapters/redsync.Mutex.Lock.
func nameOf(f *types.Func) string {
	name := strings.TrimPrefix(f.Pkg().Path(), modulePrefix)
	if receiver := receiverOf(f); receiver != nil {
		name += "." + receiver.Obj().Name()
	}
	return name + "." + f.Name()
}

func receiverOf(f *types.Func) *types.Named {
	receiver := f.Signature().Recv()
	if receiver == nil {
		return nil
	}
	t := receiver.Type()
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	named, _ := t.(*types.Named)
	return named
}

// publicAPI holds the type information of our public packages.
type publicAPI struct {
	files    *token.FileSet
	importer types.Importer
	packages []*types.Package
	backend  *types.Interface
}

// loadAPI loads the public packages. It finds them with go list, so that a new package is included
// automatically.
func loadAPI(t *testing.T) publicAPI {
	var public []string
	for _, name := range goList(t, "-C", rootDir, "./...", modulePrefix+"adapters/...") {
		if isLibrary(strings.TrimPrefix(name+"/", modulePrefix)) {
			public = append(public, name)
		}
	}
	imports := goList(t, "-f", `{{join .TestImports "\n"}}`)
	exports := map[string]string{}
	for _, line := range goList(t, slices.Concat([]string{raceFlag(), "-export", "-f", "{{.ImportPath}}={{.Export}}"}, public, imports)...) {
		name, file, _ := strings.Cut(line, "=")
		exports[name] = file
	}

	a := publicAPI{files: token.NewFileSet()}
	a.importer = importer.ForCompiler(a.files, "gc", func(name string) (io.ReadCloser, error) { return os.Open(exports[name]) })
	for _, name := range public {
		a.packages = append(a.packages, must(a.importer.Import(name)))
	}
	a.backend = must(a.importer.Import(modulePrefix + "backend")).Scope().Lookup("Backend").Type().Underlying().(*types.Interface)
	return a
}

// isLibrary reports whether a folder holds a public package for production use, as opposed to
// internal code, examples or test helpers.
func isLibrary(folder string) bool {
	others := []string{"", "internal", "examples", "conformance", "mutextest"}
	return !slices.ContainsFunc(strings.Split(strings.TrimSuffix(folder, "/"), "/"), func(part string) bool { return slices.Contains(others, part) })
}

func goList(t *testing.T, args ...string) []string {
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v", cmd, err)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// raceFlag returns the -race flag with which this test was built, so that go list can reuse the
// compiled packages.
func raceFlag() string {
	info, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return "-race"
	}
	return "-race=false"
}

func (a publicAPI) entryPoints() (all []*types.Func) {
	for _, p := range a.packages {
		locks := p.Path() == modulePrefix+"mutex" || strings.HasPrefix(p.Path(), modulePrefix+"adapters/")
		for _, f := range exportedFuncs(p) {
			if locks && !isGetter(f) || a.makesBackend(f) {
				all = append(all, f)
			}
		}
	}
	return all
}

// exportedFuncs returns the functions and methods of a package, except the methods of errors.
func exportedFuncs(p *types.Package) (all []*types.Func) {
	errorType := types.Universe.Lookup("error").Type().Underlying().(*types.Interface)
	for _, name := range p.Scope().Names() {
		switch object := p.Scope().Lookup(name).(type) {
		case *types.Func:
			all = append(all, object)
		case *types.TypeName:
			named, ok := object.Type().(*types.Named)
			if ok && object.Exported() && !types.Implements(types.NewPointer(named), errorType) {
				all = slices.AppendSeq(all, named.Methods())
			}
		}
	}
	return slices.DeleteFunc(all, func(f *types.Func) bool { return !f.Exported() })
}

// isGetter reports whether f is a method that takes no arguments, and whose last result is neither
// an error nor a bool. A result of either type could be the outcome of a request.
func isGetter(f *types.Func) bool {
	s := f.Signature()
	if s.Recv() == nil || s.Params().Len() > 0 || s.Results().Len() == 0 {
		return false
	}
	last := s.Results().At(s.Results().Len() - 1).Type().String()
	return last != "error" && last != "bool"
}

// makesBackend reports whether f returns a backend or a layer.
func (a publicAPI) makesBackend(f *types.Func) bool {
	results := f.Signature().Results()
	if results.Len() == 0 {
		return false
	}
	first := results.At(0).Type()
	return types.Implements(first, a.backend) || first.String() == modulePrefix+"backend.Middleware"
}

// usedIn returns a predicate that reports whether any of the named files refers to a function. The
// rows call the methods of a hold through the interface type handle, so a hold's method also counts
// as used if handle declares it.
func (a publicAPI) usedIn(t *testing.T, names []string) func(*types.Func) bool {
	var files []*ast.File
	for _, name := range must(filepath.Glob("*_test.go")) {
		files = append(files, must(parser.ParseFile(a.files, name, nil, parser.SkipObjectResolution)))
	}
	info := types.Info{Uses: map[*ast.Ident]types.Object{}}
	this, err := (&types.Config{Importer: a.importer}).Check("interrupt", a.files, files, &info)
	if err != nil {
		t.Fatal(err)
	}
	var named []*types.Func
	for id, object := range info.Uses {
		if f, ok := object.(*types.Func); ok && slices.Contains(names, a.files.File(id.Pos()).Name()) {
			named = append(named, f.Origin())
		}
	}
	handle := this.Scope().Lookup("handle").Type().Underlying().(*types.Interface)
	return func(f *types.Func) bool {
		receiver := receiverOf(f)
		isHandle := receiver != nil && types.Implements(types.NewPointer(receiver), handle)
		inHandle := slices.ContainsFunc(slices.Collect(handle.Methods()), func(m *types.Func) bool { return m.Name() == f.Name() })
		return slices.Contains(named, f) || isHandle && inHandle
	}
}
