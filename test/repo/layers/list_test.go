package layers

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"testing"
)

// listedModule and listedPackage hold the output of go list.
type listedModule struct {
	Path string
	Dir  string
	Main bool
}

type listedPackage struct {
	ImportPath   string
	Dir          string
	GoFiles      []string
	Imports      []string
	TestImports  []string
	XTestImports []string
	Deps         []string
	Module       *listedModule
}

// listModules returns the modules of the workspace, or only the root module if there is no
// workspace.
func listModules(t *testing.T) []listedModule {
	return runGoAndDecode[listedModule](t, "../../..", "list", "-m", "-json=Path,Dir,Main")
}

// listPackages describes all packages of the module that dir belongs to.
func listPackages(t *testing.T, dir string, flags ...string) []listedPackage {
	args := append([]string{"list", "-json=ImportPath,Dir,GoFiles,Imports,TestImports,XTestImports,Deps,Module"}, flags...)
	if dir == "." {
		for _, m := range listModules(t) {
			args = append(args, m.Path+"/...")
		}
	} else {
		args = append(args, "./...")
	}
	return runGoAndDecode[listedPackage](t, dir, args...)
}

func runGoAndDecode[T any](t *testing.T, dir string, args ...string) []T {
	t.Helper()
	cmd := exec.Command("go", args...)
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, &stderr)
	}
	var all []T
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var v T
		err := dec.Decode(&v)
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, v)
	}
}
