// Package layers checks which of our packages may import which, and which modules our builds may
// contain (doc/dependencies.txt).
package layers

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

const root = "github.com/distmutex/distmutex"

// layer is what a package may import besides the standard library: of ours, by
// their paths below root, and of other modules.
type layer struct {
	ours []string
	libs []string
}

// layers has a row for each package that programs import, and the package may import only what its
// row lists. So the framework imports no backend, telemetry or conformance, except that redis
// builds on quorum. Tests, commands, examples and internal packages without a row are not limited
// here.
var layers = map[string]layer{
	"":                     {}, // the root package has only documentation
	"backend":              {ours: []string{"internal/bypass", "internal/errmask", "internal/receipt", "internal/repair", "internal/willwait"}},
	"backend/cas":          {ours: []string{"backend", "internal/nilcheck", "internal/sleep", "internal/errmask", "internal/limit"}},
	"backend/etcd":         {ours: []string{"backend", "internal/limit"}, libs: []string{"go.etcd.io/etcd/api/v3", "go.etcd.io/etcd/client/v3", "google.golang.org/grpc"}},
	"backend/kubernetes":   {ours: []string{"backend", "backend/cas", "internal/inflight", "internal/limit"}, libs: []string{"k8s.io/api/authorization/v1", "k8s.io/api/coordination/v1", "k8s.io/apimachinery", "k8s.io/client-go/rest", "k8s.io/client-go/util/connrotation", "k8s.io/klog/v2"}}, // not the clientset, which links every API group
	"backend/memory":       {ours: []string{"backend"}},                                                                                                                                                                                                                                            // a copy has to compile outside the module
	"backend/move":         {ours: []string{"backend", "internal/nilcheck", "internal/inflight", "internal/errmask", "internal/sleep"}},
	"backend/quorum":       {ours: []string{"backend", "internal/nilcheck", "internal/clock", "internal/jitter", "internal/lazy", "internal/stack", "internal/sleep", "internal/inflight", "internal/errmask"}, libs: []string{"golang.org/x/sync"}},
	"backend/redis":        {ours: []string{"backend", "backend/quorum", "backend/redis/internal/client", "backend/redis/internal/guard", "internal/wake", "internal/nilcheck", "internal/bypass", "internal/errmask"}, libs: []string{"github.com/redis/go-redis/v9"}},
	"backend/s3":           {ours: []string{"backend", "backend/cas", "internal/limit"}, libs: []string{"github.com/aws/aws-sdk-go-v2", "github.com/aws/smithy-go"}},
	"backend/sqldb":        {ours: []string{"backend", "backend/cas", "internal/sleep", "internal/inflight", "internal/limit"}},
	"retry":                {ours: []string{"backend", "internal/sleep", "internal/bypass", "internal/errmask"}, libs: []string{"github.com/cenkalti/backoff/v4"}},
	"fencing":              {ours: []string{"backend", "internal/nilcheck", "internal/bypass", "internal/errmask"}},
	"fencing/fencehttp":    {ours: []string{"backend", "fencing"}},
	"mutex":                {ours: []string{"backend", "fencing", "retry", "mutex/internal/acquire", "mutex/internal/fail", "mutex/internal/lease", "internal/nilcheck", "internal/clock", "internal/inflight", "internal/jitter", "internal/lazy", "mutex/internal/parallel", "internal/sleep", "internal/errmask", "internal/limit"}},
	"mutex/mutextest":      {ours: []string{"backend", "backend/memory", "mutex"}},
	"telemetry":            {ours: []string{"backend", "mutex", "internal/nilcheck", "internal/bypass"}, libs: []string{"go.opentelemetry.io/otel"}},
	"conformance":          {ours: []string{"backend", "backend/cas", "backend/memory", "internal/bypass", "internal/testing/progress"}, libs: []string{"go.uber.org/goleak", "github.com/anishathalye/porcupine"}},
	"conformance/faultnet": {ours: []string{"backend", "conformance"}},

	// Adapters satisfy the interfaces of frameworks without importing them.
	"adapters/certmagiclock":    {ours: []string{"mutex", "adapters/internal/watch", "adapters/internal/options"}},
	"adapters/cronlock":         {ours: []string{"mutex", "adapters/internal/watch"}},
	"adapters/gocronlock":       {ours: []string{"mutex", "adapters/internal/watch", "adapters/internal/options"}},
	"adapters/gooselock":        {ours: []string{"mutex"}},
	"adapters/migratelock":      {ours: []string{"mutex", "adapters/internal/watch"}},
	"adapters/tusdlock":         {ours: []string{"backend", "mutex", "adapters/internal/watch", "adapters/internal/options"}},
	"adapters/internal/options": {ours: []string{"mutex"}},
	"adapters/internal/watch":   {ours: []string{"backend", "mutex"}},

	// These have the API of another library, and speak its protocol.
	"adapters/redsync":                  {ours: []string{"backend", "mutex", "adapters/redsync/redis", "adapters/internal/expiring", "adapters/internal/plainlock"}, libs: []string{"github.com/redis/go-redis/v9"}},
	"adapters/redsync/redis":            {},
	"adapters/redsync/redis/goredis/v9": {ours: []string{"adapters/redsync/redis"}, libs: []string{"github.com/redis/go-redis/v9"}},
	"adapters/redsync/redis/goredisv8":  {ours: []string{"adapters/redsync/redis"}, libs: []string{"github.com/go-redis/redis/v8"}},
	"adapters/redsync/redis/redigo":     {ours: []string{"adapters/redsync/redis"}, libs: []string{"github.com/gomodule/redigo"}},
	"adapters/redislock":                {ours: []string{"backend", "mutex", "adapters/internal/expiring", "adapters/internal/plainlock", "internal/sleep"}, libs: []string{"github.com/redis/go-redis/v9"}},
	"adapters/internal/expiring":        {ours: []string{"backend", "fencing", "mutex", "adapters/internal/watch", "internal/sleep"}},
	"adapters/internal/plainlock":       {ours: []string{"internal/sleep", "internal/wake"}, libs: []string{"github.com/redis/go-redis/v9"}},

	"internal/testing/progress":    {ours: []string{"backend", "backend/cas", "mutex", "internal/sleep"}},
	"internal/wake":                {ours: []string{"internal/sleep"}, libs: []string{"github.com/redis/go-redis/v9"}},
	"internal/testing/backendtest": {ours: []string{"backend", "internal/bypass"}},

	// The parts of mutex, from the top down.
	"mutex/internal/acquire": {ours: []string{"backend", "retry", "mutex/internal/fail", "mutex/internal/lease", "internal/bypass", "internal/clock", "mutex/internal/parallel", "internal/jitter", "internal/lazy", "internal/errmask", "internal/sleep", "internal/limit", "internal/willwait"}, libs: []string{"github.com/cenkalti/backoff/v4"}},
	"mutex/internal/lease":   {ours: []string{"backend", "mutex/internal/fail", "internal/bypass", "internal/clock", "internal/inflight", "internal/jitter", "internal/lazy", "internal/errmask", "mutex/internal/parallel", "internal/repair", "internal/sleep", "internal/receipt", "internal/limit"}},
	"mutex/internal/fail":    {ours: []string{"backend", "internal/jitter", "internal/sleep"}},

	// These parts of the Redis backend don't import each other.
	"backend/redis/internal/client": {ours: []string{"internal/wake", "internal/errmask", "internal/inflight", "internal/lazy"}, libs: []string{"github.com/redis/go-redis/v9"}},
	"backend/redis/internal/guard":  {ours: []string{"backend", "backend/quorum"}, libs: []string{"github.com/redis/go-redis/v9", "golang.org/x/sync"}},
}

// withoutHTTP are the packages that every program links, so they must stay small.
var withoutHTTP = []string{"backend", "backend/cas", "backend/memory", "backend/quorum", "backend/sqldb", "retry", "fencing", "mutex"}

func TestEveryPackageImportsOnlyItsLayersBelow(t *testing.T) {
	for _, v := range violations(list(t, ".", "-deps")) {
		t.Error(v)
	}
}

// violations checks packages, which are given with all that they import.
func violations(pkgs []listed) []string {
	byPath := map[string]listed{}
	for _, p := range pkgs {
		byPath[p.ImportPath] = p
	}
	var all []string
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		p := byPath[path]
		name, ours := below(path)
		tests := len(p.GoFiles) == 0
		l, ok := layers[name]
		internal := strings.Contains("/"+name+"/", "/internal/")
		if !ours || tests || within(name, "test") || p.Name == "main" || internal && !ok {
			continue
		}
		if !ok {
			all = append(all, name+" has no row in the layering: say what it may import")
			continue
		}
		for _, imp := range p.Imports {
			if q := byPath[imp]; !q.Standard && !l.allows(imp) {
				all = append(all, name+" may not import "+imp)
			}
		}
		if slices.Contains(withoutHTTP, name) && slices.Contains(p.Deps, "net/http") {
			all = append(all, name+" pulls net/http into every program")
		}
	}
	return all
}

func (l layer) allows(imp string) bool {
	if name, ours := below(imp); ours {
		return slices.Contains(l.ours, name)
	}
	return slices.ContainsFunc(l.libs, func(lib string) bool {
		return imp == lib || strings.HasPrefix(imp, lib+"/")
	})
}

// below is a package's path below root, if it is ours.
func below(path string) (string, bool) {
	if path == root {
		return "", true
	}
	return strings.CutPrefix(path, root+"/")
}

// Each planted fault must be found, or the check above checks nothing.
func TestViolationsAreFound(t *testing.T) {
	std := listed{ImportPath: "context", Standard: true}
	for want, p := range map[string]listed{
		"": {ImportPath: root + "/retry", Imports: []string{root + "/backend", "context", "github.com/cenkalti/backoff/v4"}},
		"backend may not import " + root + "/retry":                      {ImportPath: root + "/backend", Imports: []string{root + "/retry"}},
		"mutex may not import " + root + "/backend/redis":                {ImportPath: root + "/mutex", Imports: []string{root + "/backend/redis"}},
		"mutex may not import " + root + "/internal/testing/redistest":   {ImportPath: root + "/mutex", Imports: []string{root + "/internal/testing/redistest"}},
		"retry may not import github.com/redis/go-redis/v9":              {ImportPath: root + "/retry", Imports: []string{"github.com/redis/go-redis/v9"}},
		"internal/testing/backendtest may not import " + root + "/mutex": {ImportPath: root + "/internal/testing/backendtest", Imports: []string{root + "/mutex"}},
		"mutex pulls net/http into every program":                        {ImportPath: root + "/mutex", Deps: []string{"net/http"}},
		"helpers has no row in the layering: say what it may import":     {ImportPath: root + "/helpers"},
	} {
		p.GoFiles = []string{"a.go"}
		if got := strings.Join(violations([]listed{std, p}), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
