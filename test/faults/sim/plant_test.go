package sim_test

import (
	"path/filepath"
	"testing"

	planter "github.com/distmutex/distmutex/test/internal/plant"
)

// An edit is a plant.Edit in the short form of this package's tables.
type edit struct {
	scope    scope
	old, new string
}

// A scope is a package, with the packages in its internal directory and without tests.
type scope struct {
	dir      string // relative to the module
	function string // if set, only functions and methods of this name
}

// in narrows the scope to a function, for code that occurs elsewhere too.
func (s scope) in(function string) scope { return scope{s.dir, function} }

// overlayWith returns an overlay for go build with the edits.
func overlayWith(t *testing.T, edits []edit) string {
	t.Helper()
	var all []planter.Edit
	for _, e := range edits {
		all = append(all, planter.Edit{Dir: filepath.Join(rootDir, e.scope.dir), Function: e.scope.function, Old: e.old, New: e.new})
	}
	return planter.Overlay(t, all...)
}
