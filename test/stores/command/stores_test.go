//go:build unix

package command

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/kubetest"
	"github.com/distmutex/distmutex/test/internal/s3test"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// storeStarters has a function for each store that starts its servers, and returns the URL and the
// environment variables with which dmutex reaches them.
var storeStarters = []struct {
	name  string
	start func(*testing.T) (url string, env []string)
}{
	{"Redis", func(t *testing.T) (string, []string) { return strings.Join(startRedis(t, 1), " "), nil }},
	{"Quorum", func(t *testing.T) (string, []string) { return strings.Join(startRedis(t, 3), " "), nil }},
	{"PostgreSQL", func(t *testing.T) (string, []string) {
		skipIfShort(t)
		return "postgres://postgres@" + sqltest.PostgreSQL(t).Addr + "/postgres", nil
	}},
	{"MySQL", func(t *testing.T) (string, []string) {
		skipIfShort(t)
		return "mysql://root@" + sqltest.MySQL(t).Addr + "/app", nil
	}},
	{"SQLite", func(t *testing.T) (string, []string) { return "sqlite:" + filepath.Join(t.TempDir(), "locks.db"), nil }},
	{"Kubernetes", func(t *testing.T) (string, []string) {
		c := kubetest.Start(t)
		// These tests run here to share the cluster, which is slow to start.
		t.Run("credentials", func(t *testing.T) { testKubernetesCredentials(t, c) })
		t.Run("cronjob.yaml", func(t *testing.T) { testShippedCronJob(t, c) })
		return c.URL, c.Env
	}},
	{"etcd", func(t *testing.T) (string, []string) {
		return "etcd://" + strings.Join(etcdtest.Start(t, etcdtest.Options{Members: 3}).Endpoints(), ","), nil
	}},
	{"S3", func(t *testing.T) (string, []string) {
		s := s3test.MinIO(t)
		return "s3://" + s3test.Bucket + "/team/locks", s.Env()
	}},
}

// startRedis starts the n servers of a store, and returns their URLs. A single server is declared new.
func startRedis(t testing.TB, n int) []string { return startRedisBy(t, redistest.StartStore, n) }

// startRedisBy has start start n servers of the newest installed Redis, and returns their URLs.
func startRedisBy(t testing.TB, start func(testing.TB, redistest.Flavour, int, ...string) []*redistest.Server, n int) (urls []string) {
	skipIfShort(t)
	flavour := redistest.Flavours()[0]
	for _, f := range redistest.Flavours() {
		if f == redistest.Redis8 {
			flavour = f
		}
	}
	redistest.NeedsReal(t, flavour)
	for _, s := range start(t, flavour, n) {
		urls = append(urls, "redis://"+s.Addr)
	}
	return urls
}
