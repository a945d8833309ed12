package layers

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestEveryPackageImportsOnlyItsLayersBelow(t *testing.T) {
	for _, p := range list(t, ".") {
		for _, v := range violations(p) {
			t.Error(v)
		}
	}
}

// violations returns the rules of layers_test.go that one of our packages breaks.
func violations(p listed) (all []string) {
	name, _ := below(p.ImportPath)
	from := layerOf(name)
	if from == unknown {
		return []string{name + " belongs to no layer: move it, or add its folder to layerOf"}
	}
	for _, imported := range oursAmong(p.Imports) {
		if !mayImport(name, imported) {
			all = append(all, fmt.Sprintf("%s (%s) may not import %s (%s)", name, from, imported, layerOf(imported)))
		}
		isSeparate := from.isLibrary() && p.Module.Path != root
		if isSeparate && layerOf(imported) == helper && !slices.Contains(frozen, imported) {
			all = append(all, name+" would freeze "+imported)
		}
	}
	for _, imported := range oursAmong(p.TestImports, p.XTestImports) {
		if from != test && layerOf(imported) == test {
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

// unwantedLibraries returns what a package should not bring into a user's program.
func unwantedLibraries(name string, p listed) (paths []string) {
	links := func(library string) bool {
		return slices.ContainsFunc(p.Deps, func(path string) bool { return within(path, library) })
	}
	if links(clientset) {
		paths = append(paths, clientset)
	}
	if slices.Contains(withoutHTTP, name) && links("net/http") {
		paths = append(paths, "net/http")
	}
	confined := slices.Sorted(maps.Keys(confinedLibraries))
	for _, library := range confined {
		if links(library) && !within(name, confinedLibraries[library]...) {
			paths = append(paths, library)
		}
	}
	if p.Module.Path != root {
		return paths // it is a module so that it can have libraries of its own
	}
	known := []string{root}
	if !slices.Contains(withoutLibraries, name) {
		known = slices.Concat(known, commonLibraries, confined)
	}
	for _, path := range p.Imports {
		if !isStandard(path) && !within(path, known...) {
			paths = append(paths, path)
		}
	}
	return paths
}

// isStandard reports whether a path belongs to the standard library. All others begin with a host.
func isStandard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// oursAmong returns our packages, by their paths below root.
func oursAmong(paths ...[]string) (names []string) {
	for _, path := range slices.Concat(paths...) {
		if name, ours := below(path); ours {
			names = append(names, name)
		}
	}
	return names
}

// madeUp returns a package of the root module that imports some of ours.
func madeUp(name string, imports ...string) listed {
	p := listed{ImportPath: root + "/" + name, Module: &module{Path: root}}
	for _, imported := range imports {
		p.Imports = append(p.Imports, root+"/"+imported)
	}
	return p
}

// Each planted fault must be found, or the check above checks nothing.
func TestForbiddenImportsAreFound(t *testing.T) {
	for _, c := range []struct{ name, imported string }{
		{"backend", "retry"},
		{"retry", "fencing"},
		{"mutex", "backend/redis"},
		{"mutex", "telemetry"},
		{"mutex", "mutex/mutextest"},
		{"mutex", "internal/testing/progress"},
		{"mutex", "test/faults/sim"},
		{"backend/sqldb", "backend/redis"},
		{"backend/cas", "mutex"},
		{"backend/cas", "backend/quorum"},
		{"adapters/redsync/redis", "mutex"},
		{"backend/memory", "internal/sleep"},
		{"backend/redis/internal/guard", "backend/redis/internal/client"},
		{"adapters/cronlock", "backend/memory"},
		{"conformance", "internal/testing/effort"},
		{"cmd/dmutex", "internal/testing/redistest/network"},
		{"internal/sleep", "backend"},
		{"internal/testing/backendtest", "mutex"},
	} {
		got := violations(madeUp(c.name, c.imported))
		if len(got) != 1 || !strings.Contains(got[0], "may not import "+c.imported) {
			t.Errorf("%s imports %s: got %q", c.name, c.imported, got)
		}
	}
}

func TestOtherViolationsAreFound(t *testing.T) {
	const redis = "github.com/redis/go-redis/v9"
	for want, plant := range map[string]func(*listed){
		"":                                 func(*listed) {},
		"mutex may not link net/http":      func(p *listed) { p.Deps = []string{"net/http"} },
		"mutex may not link " + redis:      func(p *listed) { p.Deps = []string{redis} },
		"mutex may not link " + clientset:  func(p *listed) { p.Deps = []string{clientset + "/scheme"} },
		"mutex may not link example.com/x": func(p *listed) { p.Imports = []string{"context", "example.com/x"} },

		"mutex would freeze internal/lazy": func(p *listed) { p.Module.Path = root + "/mutex" },
		"backend may not link golang.org/x/sync": func(p *listed) {
			p.ImportPath = root + "/backend"
			p.Imports = []string{"golang.org/x/sync"}
		},
		"a test of mutex imports test/faults/sim, which is never released":   func(p *listed) { p.XTestImports = []string{root + "/test/faults/sim"} },
		"helpers belongs to no layer: move it, or add its folder to layerOf": func(p *listed) { p.ImportPath = root + "/helpers" },
	} {
		p := madeUp("mutex", "backend", "retry", "internal/sleep", "internal/lazy", "mutex/internal/lease")
		plant(&p)
		if got := strings.Join(violations(p), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
