package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/kubetest"
)

// TestKubernetes starts one cluster for all of its subtests, since that takes some seconds.
func TestKubernetes(t *testing.T) {
	c := testCluster{Cluster: kubetest.Start(t)}
	c.admin = restClient(t, c.Admin)
	t.Run("apart", func(t *testing.T) {
		c.candidatePath = buildCandidate(t)
		for name, test := range map[string]func(*testing.T, testCluster){
			"leader-first": testClientGoLeaderExcludesDistmutex, "leader-second": testDistmutexExcludesClientGoCandidate, "leader-dead": testDeadLeader,
			"leader-parked": testParkedLockExcludesClientGoCandidate, "leader-readers": testReadersExcludeClientGoCandidate, "leader-mixed": testMixedFleet,
			"kubectl": testKubectlShowsTheHolder, "metadata": testMetadataIsKept, "recreated": testRecreatedLease,
			"sweep": testListAndSweep, "watch": testWatchWakes,
			"rights": testEachRoleVerbIsRequired, "refusals": testRefusals, "quota": testQuota, "throttled": testThrottled,
			"cronjob": testCronJob, "manual": testExampleFromTheManual, "elsewhere": testAccountOfAnotherNamespace,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, c.inNewNamespace(t, name))
			})
		}
	})
	// These subtests disrupt the whole cluster, so they run one at a time.
	c.run(t, "etcd is full", testEtcdIsFull)
	c.run(t, "conformance", testConformance)
	c.run(t, "restart", testAPIServerRestarts)
}

type testCluster struct {
	*kubetest.Cluster
	admin         *rest.RESTClient
	candidatePath string // the program built from ./candidate
}

func (c testCluster) run(t *testing.T, name string, test func(*testing.T, testCluster)) {
	t.Run(name, func(t *testing.T) { test(t, c) })
}

// inNewNamespace creates a namespace, and returns a copy of c that uses it.
func (c testCluster) inNewNamespace(t testing.TB, namespace string) testCluster {
	other := *c.Cluster
	other.Namespace = c.NewNamespace(t, namespace)
	c.Cluster = &other
	return c
}

// newBackend returns a client that has only the shipped Role.
func (c testCluster) newBackend(t testing.TB, o kubernetes.Options) *cas.Backend {
	t.Helper()
	return openBackend(t, c.Config, c.Name, o)
}

// leaseRequest starts building an admin request for Leases. It avoids the typed client, which would
// import every API group.
func (c testCluster) leaseRequest(method string) *rest.Request {
	return c.admin.Verb(method).Namespace(c.Name).Resource("leases")
}

func restClient(t testing.TB, user *rest.Config) *rest.RESTClient {
	t.Helper()
	scheme := runtime.NewScheme()
	must(t, coordinationv1.AddToScheme(scheme))
	config := rest.CopyConfig(user)
	config.APIPath, config.GroupVersion = "/apis", &coordinationv1.SchemeGroupVersion
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	client, err := rest.RESTClientFor(config)
	must(t, err)
	return client
}

func (c testCluster) createLease(t testing.TB, l *coordinationv1.Lease) {
	t.Helper()
	must(t, c.leaseRequest("POST").Body(l).Do(t.Context()).Error())
}

// patchLease changes the Lease of key as another program would.
func (c testCluster) patchLease(t testing.TB, key, patch string) {
	t.Helper()
	r := c.leaseRequest("PATCH").Name(kubernetes.LeaseName(key)).SetHeader("Content-Type", "application/merge-patch+json")
	must(t, r.Body([]byte(patch)).Do(t.Context()).Error())
}

func (c testCluster) deleteLease(t testing.TB, key string) {
	t.Helper()
	if err := c.leaseRequest("DELETE").Name(kubernetes.LeaseName(key)).Do(t.Context()).Error(); err != nil {
		t.Error(err)
	}
}

func (c testCluster) deleteAllLeases(t testing.TB) {
	t.Helper()
	must(t, c.leaseRequest("DELETE").Do(context.Background()).Error())
}

// configWithHook returns the service account's config with a function that sees each request first.
func (c testCluster) configWithHook(before func(*http.Request)) *rest.Config {
	config := rest.CopyConfig(c.Config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			r = r.Clone(r.Context())
			before(r)
			return next.RoundTrip(r)
		})
	})
	return config
}

func (c testCluster) storedLease(t testing.TB, key string) *coordinationv1.Lease {
	t.Helper()
	l := new(coordinationv1.Lease)
	must(t, c.leaseRequest("GET").Name(kubernetes.LeaseName(key)).Do(t.Context()).Into(l))
	return l
}

const waitLimit = time.Minute // generous, since the machine may be busy

func openBackend(t testing.TB, config *rest.Config, namespace string, o kubernetes.Options) *cas.Backend {
	t.Helper()
	if o.Timeout == 0 {
		o.Timeout = waitLimit
	}
	b, err := kubernetes.New(config, namespace, &o)
	must(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
		defer cancel()
		if err := b.Close(ctx); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return b
}

func newSession(t testing.TB, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, o)
	must(t, err)
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s
}

func newLease(key, owner string) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: time.Hour}
}

func mustAcquire(t testing.TB, b backend.Backend, key, owner string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), newLease(key, owner))
	must(t, err)
	return held
}

// startWaiter starts a waiter, and returns once that waiter is alone in the queue. The returned
// function waits for the grant.
func startWaiter(t testing.TB, b *cas.Backend, key, owner string) (served func() backend.Lease) {
	t.Helper()
	var got backend.Lease
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 2*waitLimit)
		defer cancel()
		var err error
		got, err = b.Wait(ctx, newLease(key, owner))
		done <- err
	}()
	eventually(t, fmt.Sprint(owner, " waits for ", key), func() bool {
		seen, err := b.Inspect(t.Context(), key)
		return err == nil && seen.Waiting == 1
	})
	return func() backend.Lease {
		t.Helper()
		must(t, <-done)
		return got
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func eventually(t testing.TB, what string, happened func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); !happened(); time.Sleep(25 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for this: %s", waitLimit, what)
		}
	}
}
