// Package layers checks which of our packages may import which, and which modules our builds may
// contain (doc/dependencies.txt). Its rules go by folder, so a new package needs no entry.
package layers

import (
	"slices"
	"strings"
)

const root = "github.com/distmutex/distmutex"

// A layer is the role of a package.
type layer string

const (
	helper     layer = "helper"
	contract   layer = "contract"
	middleware layer = "middleware"
	store      layer = "store"
	lock       layer = "lock"
	extension  layer = "extension"
	testKit    layer = "test kit" // for the tests of our users
	program    layer = "program"
	rig        layer = "rig" // for our own tests
	test       layer = "test"
	unknown    layer = "unknown"
)

// layerOf takes a package's path below root.
func layerOf(name string) layer {
	switch {
	case within(name, "test"):
		return test
	case within(name, "conformance", "mutex/mutextest", "internal/testing/progress"):
		return testKit
	case within(name, "internal/testing"):
		return rig
	case within(name, "internal"):
		return helper
	case name == "backend", name == "": // the root package has only documentation
		return contract
	case within(name, "backend"):
		return store
	case within(name, "retry", "fencing"):
		return middleware
	case within(name, "mutex"):
		return lock
	case within(name, "telemetry", "adapters"):
		return extension
	case within(name, "cmd", "examples"):
		return program
	}
	return unknown
}

// isLibrary reports whether users' programs can link a package of this layer.
func (l layer) isLibrary() bool { return l != program && l != rig && l != test }

// layersBelow has what a package may import from outside its own component.
var layersBelow = map[layer][]layer{
	helper:     {helper},
	contract:   {helper},
	middleware: {helper, contract},
	store:      {helper, contract},
	lock:       {helper, contract, middleware},
	extension:  {helper, contract, middleware, lock},
	testKit:    {helper, contract, middleware, lock, store, testKit},
	program:    {helper, contract, middleware, lock, store, extension},
	rig:        {helper, contract, rig},
}

// componentOf returns the folder that groups a package with its parts. Each store, helper and rig has
// its own. For other packages it is the top-level folder.
func componentOf(name string) string {
	depth := 1
	switch {
	case within(name, "internal/testing"):
		depth = 3
	case within(name, "backend", "internal"):
		depth = 2
	}
	folders := strings.Split(name, "/")
	return strings.Join(folders[:min(depth, len(folders))], "/")
}

// storeBases are the stores from which others are built.
var storeBases = []string{"backend/cas", "backend/quorum"}

// redsyncPools declares the interface of a pool, and has a folder for each client.
const redsyncPools = "adapters/redsync/redis"

// frozen are the helpers that released modules import. A user may upgrade the root module alone, so
// these can't move, and our other library modules may import no further helper.
var frozen = []string{"internal/bypass", "internal/inflight", "internal/limit", "internal/receipt", "internal/repair", "internal/sleep"}

// mayImport applies to the code of a package, and not to its tests.
func mayImport(name, imported string) bool {
	from := layerOf(name)
	to := layerOf(imported)
	switch {
	case from == test:
		return true
	case name == "backend/memory": // a copy of it has to compile outside the module
		return to == contract
	case within(name, redsyncPools): // a program links only the client of its pool
		return imported == redsyncPools
	case within(name, "backend/redis/internal") && within(imported, "backend/redis"): // independent parts
		return false
	case from == store && within(imported, storeBases...):
		return !within(name, storeBases...)
	case from == to && componentOf(name) == componentOf(imported):
		return true
	}
	return slices.Contains(layersBelow[from], to)
}

// withoutLibraries are the packages that need only the standard library.
var withoutLibraries = []string{"backend", "backend/memory", redsyncPools}

// commonLibraries are so small that every other package may import them.
var commonLibraries = []string{"golang.org/x/sync", "github.com/cenkalti/backoff/v4"}

// confinedLibraries has the only folders that may link each other library of the root module. So a
// program gets no client that it does not use, and an adapter does not import its framework.
var confinedLibraries = map[string][]string{
	"github.com/redis/go-redis/v9":      {"backend/redis", "internal/redisclient", "internal/wake", "adapters/redsync", "adapters/redislock", "adapters/internal/plainlock"},
	"go.opentelemetry.io/otel":          {"telemetry"},
	"go.uber.org/goleak":                {"conformance"},
	"github.com/anishathalye/porcupine": {"conformance"},
}

// withoutHTTP are the packages that every program links, so they must stay small.
var withoutHTTP = []string{"backend", "backend/cas", "backend/memory", "backend/quorum", "backend/sqldb", "retry", "fencing", "mutex"}

// clientset links every API group of Kubernetes.
const clientset = "k8s.io/client-go/kubernetes"

// below is a package's path below root, if it is ours.
func below(path string) (string, bool) {
	if path == root {
		return "", true
	}
	return strings.CutPrefix(path, root+"/")
}

// within reports whether the package name is one of the folders, or below one.
func within(name string, folders ...string) bool {
	return slices.ContainsFunc(folders, func(f string) bool { return name == f || strings.HasPrefix(name, f+"/") })
}
