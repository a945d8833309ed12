//go:build unix

package command

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/rest"
	clientcmd "k8s.io/client-go/tools/clientcmd/api"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/test/internal/kubetest"
)

var onKubernetes = []string{"Kubernetes"}

var kubernetesTests = []storeTest{
	{besideNativeLock, onKubernetes, "client-go before v0.27", testRenewalChangesTheLeaseSpec},
	{credentialsChange, onKubernetes, "a plugin fails", testKubernetesAuthTokenExpires},
	{notificationsForbidden, onKubernetes, "no watch", testKubernetesWithoutWatch},
	{endlessConflicts, onKubernetes, "409", testKubernetesEndlessConflicts},
	{leastPrivilege, onKubernetes, "a Role for one Lease", testLockingWithARoleForOneLease},
	{leastPrivilege, onKubernetes, "update without patch", testLockingWithoutPatchPermission},
}

func deployKubernetes(t *testing.T) *deployment {
	cluster := kubetest.Start(t)
	return &deployment{url: cluster.URL, env: cluster.Env, kube: cluster, maxConnections: 100, open: func(t *testing.T, c clientConfig) backend.Backend {
		config := withInterceptor(cluster.Config, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
			if !r.URL.Query().Has("watch") {
				return next.RoundTrip(r)
			}
			end := c.dialer.beginStream()
			resp, err := next.RoundTrip(r)
			if err != nil {
				end()
				return nil, err
			}
			resp.Body = watchBody{resp.Body, end}
			return resp, nil
		})
		config.Dial = c.dialer.DialContext
		if c.wrongPassword {
			config.BearerToken = testSecret
		}
		return openKubernetes(t, config, cluster.Name, &kubernetes.Options{Timeout: c.timeout})
	}}
}

// watchBody is the body of a watch. It calls end when it is closed.
type watchBody struct {
	io.ReadCloser
	end func()
}

func (s watchBody) Close() error {
	defer s.end()
	return s.ReadCloser.Close()
}

func openKubernetes(t *testing.T, config *rest.Config, namespace string, o *kubernetes.Options) *cas.Backend {
	t.Helper()
	b, err := kubernetes.New(config, namespace, o)
	must(t, err)
	closeAtEnd(t, b)
	return b
}

// withInterceptor returns a copy of config that sends every request through f.
func withInterceptor(config *rest.Config, f func(*http.Request, http.RoundTripper) (*http.Response, error)) *rest.Config {
	config = rest.CopyConfig(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) { return f(r, next) })
	})
	return config
}

// namespaceWithRules creates a namespace whose Role has only the given rules, and returns a
// function that opens backends in it. The rules must not allow listing Leases.
func (s *deployment) namespaceWithRules(t *testing.T, namespace, rules string) (open func() *cas.Backend) {
	return s.namespaceWithRulesAndInterceptor(t, namespace, rules, func(r *http.Request, next http.RoundTripper) (*http.Response, error) { return next.RoundTrip(r) })
}

func (s *deployment) namespaceWithRulesAndInterceptor(t *testing.T, namespace, rules string, f func(*http.Request, http.RoundTripper) (*http.Response, error)) (open func() *cas.Backend) {
	n := s.kube.NewNamespace(t, namespace)
	s.kube.Kubectl(t, "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: distmutex}, rules: ["+rules+"]}", "replace", "-n", namespace, "-f", "-")
	open = func() *cas.Backend {
		return openKubernetes(t, withInterceptor(n.Config, f), namespace, &kubernetes.Options{Timeout: waitLimit})
	}
	b := open()
	// Wait until the new Role takes effect, since the server reads Roles from a cache.
	waitFor(t, "new Role", func() bool {
		_, err := b.List(t.Context(), "")
		return err != nil && strings.Contains(err.Error(), "forbidden")
	})
	return open
}

const leaseRulePrefix = "apiGroups: [coordination.k8s.io], resources: [leases]"

func testLockingWithARoleForOneLease(t *testing.T, s *deployment) {
	const name = "operator.example.com"
	open := s.namespaceWithRules(t, "one-lease", "{"+leaseRulePrefix+", verbs: [create]}, {"+leaseRulePrefix+", resourceNames: ["+name+"], verbs: [get, update, patch]}")
	must(t, open().Check(t.Context()))
	wantAcquiredByPolling(t, open(), open(), name)
	if got := s.kube.Kubectl(t, "", "get", "leases", "-n", "one-lease", "-o", "jsonpath={..metadata.name}"); got != name {
		t.Errorf("got the Leases %q, want only %s", got, name)
	}
	if err := lockAndUnlock(t, open(), "other"); err == nil || errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("another lock: got %v, want an error that does not wait", err)
	}
	if err := s.namespaceWithRules(t, "read-only", "{"+leaseRulePrefix+", resourceNames: ["+name+"], verbs: [get]}")().Check(t.Context()); err == nil {
		t.Error("Check has passed without the right to patch any Lease")
	}
}

// The Role allows only create, get and update, the verbs that client-go's leader election uses.
func testLockingWithoutPatchPermission(t *testing.T, s *deployment) {
	const namespace, name = "by-update", "leader"
	kubectl := func(verb string, args ...string) string {
		return s.kube.Kubectl(t, "", append([]string{verb, "lease", name, "-n", namespace}, args...)...)
	}
	var patches atomic.Int64
	var beforeUpdate atomic.Pointer[func()]
	open := s.namespaceWithRulesAndInterceptor(t, namespace, "{"+leaseRulePrefix+", verbs: [create]}, {"+leaseRulePrefix+", resourceNames: ["+name+"], verbs: [get, update]}",
		func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
			switch r.Method {
			case http.MethodPatch:
				patches.Add(1)
			case http.MethodPut:
				if f := beforeUpdate.Swap(nil); f != nil {
					(*f)()
				}
			}
			return next.RoundTrip(r)
		})
	b, ctx := open(), t.Context()
	must(t, b.Check(ctx))
	must(t, lockAndUnlock(t, b, name))
	kubectl("label", "team=billing")
	must(t, lockAndUnlock(t, b, name))
	if label := kubectl("get", "-o", "jsonpath={.metadata.labels.team}"); label != "billing" || patches.Load() != 1 {
		t.Errorf("got the label %q and %d patches, want that the label stays, and one refused patch", label, patches.Load())
	}
	wantAcquiredByPolling(t, b, open(), name)

	// A rival acquires the Lease between another client's read and its update. Only the rival may
	// get the lock.
	rival, want := open(), backend.Lease{Key: name, Owner: "rival", TTL: longTTL}
	var held backend.Lease
	var rivalErr error
	beforeUpdate.Store(new(func() { held, rivalErr = rival.Acquire(ctx, want) }))
	if _, err := open().Acquire(ctx, backend.Lease{Key: name, Owner: "slower", TTL: longTTL}); !errors.Is(err, backend.ErrHeld) || rivalErr != nil {
		t.Fatalf("got %v, and %v for the rival, want that only the rival has the lock", err, rivalErr)
	}
	beforeUpdate.Store(new(func() { kubectl("delete") }))
	if err := rival.Renew(ctx, held); !errors.Is(err, backend.ErrLost) {
		t.Errorf("Renew of a deleted Lease: got %v, want ErrLost, since an update must not bring it back", err)
	}
}

func testKubernetesWithoutWatch(t *testing.T, s *deployment) {
	open := s.namespaceWithRules(t, "no-watch", "{"+leaseRulePrefix+", verbs: [get, create, patch]}")
	wantAcquiredByPolling(t, open(), open(), "a")
}

// Each renewal must change the Lease's spec, since the manual's advice on older candidates relies
// on that. A candidate that uses client-go before v0.27 ignores leaseDurationSeconds. It takes over
// a Lease once the spec has stayed unchanged for the candidate's own LeaseDuration.
func testRenewalChangesTheLeaseSpec(t *testing.T, s *deployment) {
	b := s.connect(t, clientConfig{})
	held, err := b.Acquire(t.Context(), backend.Lease{Key: "older-candidate", Owner: "leader", TTL: longTTL})
	must(t, err)
	spec := func() string {
		return s.kube.Kubectl(t, "", "get", "lease", "-n", s.kube.Name, held.Key, "-o", "jsonpath={.spec}")
	}
	before := spec()
	must(t, b.Renew(t.Context(), held))
	if after := spec(); after == before {
		t.Errorf("a renewal has left the spec as it was: %s", after)
	}
}

// The server rejects the credential plugin's token, and then the plugin fails several times. A
// standby must keep waiting, and become the leader afterwards.
func testKubernetesAuthTokenExpires(t *testing.T, s *deployment) {
	h := newHost(t, "")
	plugin := h.writeFile("plugin", fmt.Sprintf(`cd %q; [ ! -e broken ] || { echo >>failures; exit 1; }
		echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential",
		"status": {"token": "'$(cat token)'", "expirationTimestamp": "2001-01-01T00:00:00Z"}}'`, h.dir))
	setToken := func(token string) { must(t, os.Rename(h.writeFile("next", token), h.dir+"/token")) }
	setToken(s.kube.Config.BearerToken)
	var refused atomic.Int64
	config := withInterceptor(s.kube.Config, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		reply, err := next.RoundTrip(r)
		if err == nil && reply.StatusCode == http.StatusUnauthorized {
			refused.Add(1)
		}
		return reply, err
	})
	config.BearerToken = ""
	config.ExecProvider = &clientcmd.ExecConfig{
		APIVersion: "client.authentication.k8s.io/v1", Command: "sh", Args: []string{plugin}, InteractiveMode: clientcmd.NeverExecInteractiveMode,
	}
	standby := openKubernetes(t, config, s.kube.Name, &kubernetes.Options{Timeout: waitLimit})
	wantStandbyLeadsAfter(t, s.connect(t, clientConfig{}), standby, "token-expires", func(ended func() bool) {
		setToken("expired")
		waitFor(t, "refusals", func() bool { return refused.Load() >= 4 || ended() })
		broken := h.writeFile("broken", "")
		waitFor(t, "failures of the plugin", func() bool { return len(h.readLines("failures")) >= 4 || ended() })
		setToken(s.kube.Config.BearerToken)
		must(t, os.Remove(broken))
	})
}

func testKubernetesEndlessConflicts(t *testing.T, s *deployment) {
	var writes atomic.Int64
	config := withInterceptor(s.kube.Config, func(r *http.Request, next http.RoundTripper) (*http.Response, error) {
		if r.Method == http.MethodGet {
			return next.RoundTrip(r)
		}
		writes.Add(1)
		return fakeResponse(r, http.StatusConflict, "application/json",
			`{"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 409, "reason": "AlreadyExists", "details": {"kind": "leases"}}`)
	})
	wantGivesUpOnConflicts(t, openKubernetes(t, config, s.kube.Name, &kubernetes.Options{Timeout: waitLimit}), "conflicts", &writes)
}
