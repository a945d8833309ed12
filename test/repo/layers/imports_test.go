package layers

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestPackagesImportOnlyLowerLayers(t *testing.T) {
	for _, p := range listPackages(t, ".") {
		for _, v := range importViolations(p) {
			t.Error(v)
		}
	}
}

// importViolations returns the rules of layers_test.go that one of our packages breaks.
func importViolations(p listedPackage) (all []string) {
	name, _ := relativePath(p.ImportPath)
	from := layerOf(name)
	if from == unknownLayer {
		return []string{name + " belongs to no layer: move it, or add its folder to layerOf"}
	}
	for _, imported := range ourPackages(p.Imports) {
		if !mayImport(name, imported) {
			all = append(all, fmt.Sprintf("%s (%s) may not import %s (%s)", name, from, imported, layerOf(imported)))
		}
		isSeparate := from.isLibrary() && p.Module.Path != rootModule
		if isSeparate && layerOf(imported) == helperLayer && !slices.Contains(frozenHelpers, imported) {
			all = append(all, name+" would freeze "+imported)
		}
	}
	for _, imported := range ourPackages(p.TestImports, p.XTestImports) {
		if from != testLayer && layerOf(imported) == testLayer {
			all = append(all, "a test of "+name+" imports "+imported+", which is never released")
		}
	}
	if from.isLibrary() {
		for _, path := range unwantedLibraries(name, p) {
			all = append(all, name+" may not link "+path)
		}
	}
	return all
}

// unwantedLibraries returns the forbidden dependencies that package p would link into a user's
// program.
func unwantedLibraries(name string, p listedPackage) (paths []string) {
	links := func(library string) bool {
		return slices.ContainsFunc(p.Deps, func(path string) bool { return isWithin(path, library) })
	}
	if links(clientsetPath) {
		paths = append(paths, clientsetPath)
	}
	if slices.Contains(packagesWithoutHTTP, name) && links("net/http") {
		paths = append(paths, "net/http")
	}
	confined := slices.Sorted(maps.Keys(confinedLibraries))
	for _, library := range confined {
		if links(library) && !isWithin(name, confinedLibraries[library]...) {
			paths = append(paths, library)
		}
	}
	if p.Module.Path != rootModule {
		return paths // a separate module may have its own dependencies
	}
	known := []string{rootModule}
	if !slices.Contains(stdlibOnlyPackages, name) {
		known = slices.Concat(known, commonLibraries, confined)
	}
	for _, path := range p.Imports {
		if !isStandard(path) && !isWithin(path, known...) {
			paths = append(paths, path)
		}
	}
	return paths
}

// isStandard reports whether an import path belongs to the standard library. All other import paths
// begin with a host name, which contains a dot.
func isStandard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// ourPackages picks our own packages from paths, and returns their paths relative to rootModule.
func ourPackages(paths ...[]string) (names []string) {
	for _, path := range slices.Concat(paths...) {
		if name, ours := relativePath(path); ours {
			names = append(names, name)
		}
	}
	return names
}

// fakePackage returns a package of the root module that imports some of ours.
func fakePackage(name string, imports ...string) listedPackage {
	p := listedPackage{ImportPath: rootModule + "/" + name, Module: &listedModule{Path: rootModule}}
	for _, imported := range imports {
		p.Imports = append(p.Imports, rootModule+"/"+imported)
	}
	return p
}

// This tests the checker: importViolations must report each of these forbidden imports.
func TestForbiddenImportsAreFound(t *testing.T) {
	for _, c := range []struct{ name, imported string }{
		{"backend", "retry"},
		{"retry", "fencing"},
		{"mutex", "backend/redis"},
		{"mutex", "telemetry"},
		{"mutex", "mutex/mutextest"},
		{"mutex", "internal/testing/progress"},
		{"mutex", "test/faults/sim"},
		{"mutex/internal/keyset", "mutex/internal/slots"},
		{"mutex/internal/slots", "mutex"},
		{"mutex/internal/gather", "mutex/internal/keyset"},
		{"mutex/internal/comeback", "mutex/internal/lease"},
		{"backend/sqldb", "backend/redis"},
		{"backend/cas", "mutex"},
		{"backend/cas", "backend/quorum"},
		{"adapters/redsync/redis", "mutex"},
		{"backend/memory", "internal/sleep"},
		{"backend/redis/internal/guard", "backend/redis"},
		{"backend/redis/internal/client", "backend/redis/internal/guard"},
		{"backend/redis/internal/server", "backend/redis/internal/scripted"},
		{"backend/redis/internal/plain", "backend/redis/internal/scripted"},
		{"backend/redis/internal/guard", "backend/quorum"},
		{"adapters/cronlock", "backend/memory"},
		{"conformance", "internal/testing/effort"},
		{"cmd/dmutex", "internal/testing/redistest/network"},
		{"internal/sleep", "backend"},
		{"internal/testing/backendtest", "mutex"},
	} {
		got := importViolations(fakePackage(c.name, c.imported))
		if len(got) != 1 || !strings.Contains(got[0], "may not import "+c.imported) {
			t.Errorf("%s imports %s: got %q", c.name, c.imported, got)
		}
	}
}

func TestOtherViolationsAreFound(t *testing.T) {
	const redis = "github.com/redis/go-redis/v9"
	for want, plant := range map[string]func(*listedPackage){
		"":                                    func(*listedPackage) {},
		"mutex may not link net/http":         func(p *listedPackage) { p.Deps = []string{"net/http"} },
		"mutex may not link " + redis:         func(p *listedPackage) { p.Deps = []string{redis} },
		"mutex may not link " + clientsetPath: func(p *listedPackage) { p.Deps = []string{clientsetPath + "/scheme"} },
		"mutex may not link example.com/x":    func(p *listedPackage) { p.Imports = []string{"context", "example.com/x"} },

		"mutex would freeze internal/lazy": func(p *listedPackage) { p.Module.Path = rootModule + "/mutex" },
		"backend may not link golang.org/x/sync": func(p *listedPackage) {
			p.ImportPath = rootModule + "/backend"
			p.Imports = []string{"golang.org/x/sync"}
		},
		"a test of mutex imports test/faults/sim, which is never released":   func(p *listedPackage) { p.XTestImports = []string{rootModule + "/test/faults/sim"} },
		"helpers belongs to no layer: move it, or add its folder to layerOf": func(p *listedPackage) { p.ImportPath = rootModule + "/helpers" },
	} {
		p := fakePackage("mutex", "backend", "retry", "internal/sleep", "internal/lazy", "mutex/internal/lease")
		plant(&p)
		if got := strings.Join(importViolations(p), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
