package layers

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

const dependencyListFile = "doc/dependencies.txt"

// The test fails if a dependency is not listed with a reason, is listed but unused, or has spread
// from our tests into users' programs.
func TestEveryDependencyIsListed(t *testing.T) {
	effort.Full(t, "the modules in each build")
	text, err := os.ReadFile("../../../" + dependencyListFile)
	if err != nil {
		t.Fatal(err)
	}
	want, err := parseDependencyList(string(text))
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range dependencyMismatches(want, moduleScopes(t)) {
		t.Error(d)
	}
}

// moduleScopes maps each third-party module to its scope, which is one of:
//   - "build", if programs that import distmutex link the module,
//   - "root", if only the root module's other code and tests need it, or
//   - the folder of the submodule that needs it.
func moduleScopes(t *testing.T) map[string]string {
	scopes := map[string]string{}
	add := func(scope string, pkgs []listedPackage) {
		for _, p := range pkgs {
			if m := p.Module; m != nil && !m.Main && scopes[m.Path] == "" {
				scopes[m.Path] = scope
			}
		}
	}
	for _, m := range listModules(t) {
		if m.Path == rootModule {
			add("build", libraryDependencies(listPackages(t, m.Dir, "-deps")))
			add("root", listPackages(t, m.Dir, "-deps", "-test"))
		}
	}
	for _, m := range listModules(t) {
		if m.Path != rootModule {
			add(strings.TrimPrefix(m.Path, rootModule+"/"), listPackages(t, m.Dir, "-deps", "-test"))
		}
	}
	return scopes
}

// libraryDependencies returns the packages in pkgs that our libraries depend on.
func libraryDependencies(pkgs []listedPackage) []listedPackage {
	keep := map[string]bool{}
	for _, p := range pkgs {
		name, ours := relativePath(p.ImportPath)
		if !ours || !layerOf(name).isLibrary() {
			continue
		}
		for _, d := range p.Deps {
			keep[d] = true
		}
	}
	return slices.DeleteFunc(pkgs, func(p listedPackage) bool { return !keep[p.ImportPath] })
}

// parseDependencyList reads lines of scope, module and reason.
func parseDependencyList(text string) (map[string]string, error) {
	scopes := map[string]string{}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		f := strings.Fields(line)
		if len(f) < 4 {
			return nil, fmt.Errorf("%s: %q is not a scope, a module and a reason in words", dependencyListFile, line)
		}
		if scopes[f[1]] != "" {
			return nil, fmt.Errorf("%s: %s is listed twice", dependencyListFile, f[1])
		}
		scopes[f[1]] = f[0]
	}
	return scopes, nil
}

// dependencyMismatches compares the listed dependencies with the modules that the builds contain.
func dependencyMismatches(want, got map[string]string) []string {
	var all []string
	for _, m := range slices.Sorted(maps.Keys(got)) {
		switch {
		case want[m] == "":
			all = append(all, fmt.Sprintf("%s is a new dependency (%s): list it in %s with a reason, or do without", m, got[m], dependencyListFile))
		case want[m] != got[m]:
			all = append(all, fmt.Sprintf("%s is listed as %s and is %s", m, want[m], got[m]))
		}
	}
	for _, m := range slices.Sorted(maps.Keys(want)) {
		if got[m] == "" {
			all = append(all, fmt.Sprintf("%s is listed in %s and no build holds it", m, dependencyListFile))
		}
	}
	return all
}

func TestDependencyListMismatchesAreFound(t *testing.T) {
	want, err := parseDependencyList("# modules\nbuild  a/b  needed for c\ntest d/e needed for f\ntest gone/x needed once\n")
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Join(dependencyMismatches(want, map[string]string{"a/b": "build", "d/e": "build", "new/y": "test"}), "\n")
	for _, s := range []string{"d/e is listed as test and is build", "new/y is a new dependency", "gone/x is listed"} {
		if !strings.Contains(got, s) {
			t.Errorf("%q is not among:\n%s", s, got)
		}
	}
	for _, bad := range []string{"build a/b", "build a/b why", "build a/b for c\ntest a/b for d"} {
		if _, err := parseDependencyList(bad); err == nil {
			t.Errorf("accepted: %q", bad)
		}
	}
}
