package report

import (
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/distmutex/distmutex/backend"
)

// packageOf returns the import path and version of a backend. It skips layers that are declared in
// a test package.
func packageOf(b backend.Backend) (path, version string) {
	for b != nil {
		var test bool
		if path, version, test = originOf(b, "Acquire"); !test {
			return path, version
		}
		w, ok := b.(interface{ Unwrap() backend.Backend })
		if !ok {
			break
		}
		b = w.Unwrap()
	}
	return path, "unreleased"
}

// versionOf returns the version of the module that contains a package; pc is one of the package's
// functions. A test's build information names only its own module, so for others the version comes
// from the path of the source file.
func versionOf(path string, pc uintptr) string {
	if f := runtime.FuncForPC(pc); f != nil {
		file, _ := f.FileLine(pc)
		if _, after, ok := strings.Cut(file, "@v"); ok {
			version, _, _ := strings.Cut(after, "/")
			return "v" + version
		}
	}
	info, ok := debug.ReadBuildInfo()
	if ok && strings.HasPrefix(path+"/", info.Main.Path+"/") && strings.HasPrefix(info.Main.Version, "v") {
		return info.Main.Version
	}
	return "unreleased"
}

// originOf returns the import path and version of the package that declares v's type, and whether
// that is a test package. method must name a method of v.
func originOf[T any](v T, method string) (path, version string, test bool) {
	t := reflect.TypeOf(v)
	m, _ := t.MethodByName(method)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if path, test = strings.CutSuffix(t.PkgPath(), "_test"); test {
		return path, "unreleased", true
	}
	return path, versionOf(path, m.Func.Pointer()), false
}
