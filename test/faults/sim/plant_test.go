package sim_test

import (
	"path/filepath"
	"testing"

	planter "github.com/distmutex/distmutex/test/internal/plant"
)

// An edit replaces the text old with new in a package's source, to introduce a deliberate bug. It
// is a short form of plant.Edit.
type edit struct {
	scope    scope
	old, new string
}

// A scope says where an edit applies: in the non-test files of a package and of its internal
// packages.
type scope struct {
	dir      string // relative to the module
	function string // if set, only functions and methods of this name
}

// in narrows the scope to one function. Use it if the code to replace also occurs elsewhere in the
// package.
func (s scope) in(function string) scope { return scope{s.dir, function} }

// overlayWith returns a file for go build -overlay that applies the edits.
func overlayWith(t *testing.T, edits []edit) string {
	t.Helper()
	var all []planter.Edit
	for _, e := range edits {
		all = append(all, planter.Edit{Dir: filepath.Join(rootDir, e.scope.dir), Function: e.scope.function, Old: e.old, New: e.new})
	}
	return planter.Overlay(t, all...)
}
