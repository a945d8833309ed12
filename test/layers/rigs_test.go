package layers

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// rigs are the folders of internal/ that exist only for tests.
var rigs = []string{"internal/testing/backendtest", "internal/testing/effort", "internal/testing/faultlink", "internal/testing/redismodel", "internal/testing/redistest", "internal/testing/storereport"}

// Imports between the product and its tests run one way:
//
//   - The product, with its commands and examples, imports no rig.
//   - Nothing outside test/ imports a package of test/, not even a test.
//   - A package of internal/ imports nothing of the product, except that a rig may
//     import the contract, package backend. What drives the product belongs in test/,
//     except for internal/testing/progress, which package conformance offers to its users.
//   - A package of internal/ that the root module does not use belongs in test/ too.
func TestProductAndRigsStayApart(t *testing.T) {
	for _, v := range crossings(list(t, ".")) {
		t.Error(v)
	}
}

// crossings returns the breaches of the rules of TestProductAndRigsStayApart.
func crossings(pkgs []listed) (all []string) {
	unused := map[string]bool{}
	used := map[string]bool{}
	for _, p := range pkgs {
		name, _ := below(p.ImportPath)
		if within(name, "test") {
			continue
		}
		if within(name, "internal") {
			unused[name] = true
		}
		for i, path := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			imp, ours := below(path)
			if !ours || imp == name {
				continue
			}
			used[imp] = true
			switch fromTest := i >= len(p.Imports); {
			case within(imp, "test"):
				all = append(all, name+" imports "+imp+", which is never released")
			case fromTest:
			case within(imp, rigs...) && !within(name, rigs...):
				all = append(all, name+" imports the test rig "+imp)
			case name == "internal/testing/progress": // its row in layers limits it
			case within(name, "internal") && !within(imp, "internal") && (imp != "backend" || !within(name, rigs...)):
				all = append(all, name+" imports the product's "+imp)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unused)) {
		if !used[name] {
			all = append(all, name+" is not used by the root module: move it to test/")
		}
	}
	return all
}

// within reports whether the package name is one of the folders, or below one.
func within(name string, folders ...string) bool {
	return slices.ContainsFunc(folders, func(f string) bool { return name == f || strings.HasPrefix(name, f+"/") })
}

func TestCrossingsAreFound(t *testing.T) {
	ours := func(name string) []string { return []string{root + "/" + name} }
	user := listed{ImportPath: root + "/mutex", Imports: ours("internal/sleep"), XTestImports: ours("internal/testing/redistest")}
	for want, p := range map[string]listed{
		"": {ImportPath: root + "/internal/testing/redistest", Imports: ours("backend"), TestImports: ours("mutex")},
		"cmd/dmutex imports the test rig internal/testing/redistest/network": {ImportPath: root + "/cmd/dmutex", Imports: ours("internal/testing/redistest/network")},
		"retry imports test/sim, which is never released":                    {ImportPath: root + "/retry", XTestImports: ours("test/sim")},
		"internal/testing/redistest imports the product's mutex":             {ImportPath: root + "/internal/testing/redistest", Imports: ours("mutex")},
		"internal/sleep imports the product's backend":                       {ImportPath: root + "/internal/sleep", Imports: ours("backend")},
		"internal/tool is not used by the root module: move it to test/":     {ImportPath: root + "/internal/tool", XTestImports: ours("internal/tool")},
	} {
		if got := strings.Join(crossings([]listed{user, p}), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
