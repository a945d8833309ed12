package layers

import (
	"slices"
	"strings"
	"testing"
)

// Packages in internal/ must be shared. A helper with only one importer belongs beside that
// importer, and a package that only test/ imports belongs in test/.
func TestInternalHasOnlySharedPackages(t *testing.T) {
	for _, v := range misplacedPackages(listPackages(t, ".")) {
		t.Error(v)
	}
}

func misplacedPackages(pkgs []listedPackage) (all []string) {
	for _, p := range pkgs {
		name, _ := relativePath(p.ImportPath)
		if !isWithin(name, "internal") || slices.Contains(frozenHelpers, name) {
			continue
		}
		users := usersOf(name, pkgs)
		switch {
		case len(users) == 0:
			all = append(all, name+" has no user outside test/: move it there")
		case len(users) == 1 && layerOf(name) == helperLayer:
			all = append(all, name+" has one user: move it to "+users[0])
		}
	}
	return all
}

// usersOf returns the components outside test/ whose code or tests import a package.
func usersOf(name string, pkgs []listedPackage) (components []string) {
	for _, p := range pkgs {
		user, _ := relativePath(p.ImportPath)
		if user == name || layerOf(user) == testLayer {
			continue
		}
		if slices.Contains(ourPackages(p.Imports, p.TestImports, p.XTestImports), name) {
			components = append(components, componentOf(user))
		}
	}
	slices.Sort(components)
	return slices.Compact(components)
}

func TestMisplacedPackagesAreFound(t *testing.T) {
	const tool = "internal/tool"
	for want, users := range map[string][]string{
		"":                                       {"mutex", "retry"},
		tool + " has one user: move it to mutex": {"mutex", "mutex/internal/lease"},
		tool + " has no user outside test/: move it there": {"test/faults/sim"},
	} {
		pkgs := []listedPackage{fakePackage(tool)}
		for _, user := range users {
			pkgs = append(pkgs, fakePackage(user, tool))
		}
		if got := strings.Join(misplacedPackages(pkgs), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
