package kubernetes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/kubernetes"
)

// testEachRoleVerbIsRequired removes one verb at a time from the shipped Role. The other tests show
// that the complete Role is enough.
func testEachRoleVerbIsRequired(t *testing.T, c testCluster) {
	var role struct {
		Rules []struct{ APIGroups, Resources, Verbs []string }
	}
	must(t, json.Unmarshal([]byte(c.Kubectl(t, "", "get", "role", "-n", c.Name, "distmutex", "-o", "json")), &role))
	if r := role.Rules; len(r) != 1 || !slices.Equal(r[0].APIGroups, []string{"coordination.k8s.io"}) || !slices.Equal(r[0].Resources, []string{"leases"}) {
		t.Fatalf("the Role has the rules %v, want one for leases", r)
	}
	shipped := role.Rules[0].Verbs

	// use makes every kind of request that a program makes, and returns the first error that a call
	// returns or that the backend reports.
	use := func(key string) error {
		reported := make(chan error, 100)
		o := kubernetes.Options{Report: func(err error) { reported <- err }}
		c.deleteAllLeases(t)
		admin := openBackend(t, c.Admin, c.Name, kubernetes.Options{Retain: -1})
		// Check creates the store's control record. Without that record, the backend would treat
		// the store as new, and would not sweep unused Leases.
		must(t, admin.Check(t.Context()))
		mustAcquire(t, admin, key, "holder")
		b := c.newBackend(t, o)
		defer b.Close(t.Context())
		// This call starts a sweep, which lists Leases and deletes unused ones.
		if _, err := b.Acquire(t.Context(), newLease("free", "a")); err != nil {
			return err
		}
		go b.Wait(t.Context(), newLease(key, "waiter"))
		return receiveError(t, reported)
	}
	for i, verb := range shipped {
		others := slices.Delete(slices.Clone(shipped), i, i+1)
		c.Kubectl(t, "", "patch", "role", "-n", c.Name, "distmutex", "--type=json",
			"-p", `[{"op":"replace","path":"/rules/0/verbs","value":["`+strings.Join(others, `","`)+`"]}]`)
		eventually(t, "the Role is in effect", func() bool {
			can := c.Kubectl(t, "", "auth", "can-i", "--list", "-n", c.Name, "--as", "system:serviceaccount:"+c.Name+":distmutex")
			return strings.Contains(can, fmt.Sprint(others))
		})
		if err := use(verb); !apierrors.IsForbidden(err) || errors.Is(err, backend.ErrUnavailable) ||
			!strings.Contains(err.Error(), "cannot "+verb) || !strings.Contains(err.Error(), "bind the Role") {
			t.Errorf("without %s: %v, want a refusal that names it", verb, err)
		}
	}
}

func testRefusals(t *testing.T, c testCluster) {
	stranger, untrusted := rest.CopyConfig(c.Config), rest.CopyConfig(c.Config)
	stranger.BearerToken, untrusted.CAData = "a-wrong-secret", nil
	for _, r := range []struct {
		config          *rest.Config
		namespace, want string
	}{
		{stranger, c.Name, "does not accept the credentials"},
		{untrusted, c.Name, "certificate"},
		{c.Config, "default", "bind the Role"},
		{c.Admin, "missing", `namespaces "missing" not found`},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		defer cancel()
		_, err := newSession(t, openBackend(t, r.config, r.namespace, kubernetes.Options{}), nil).Mutex("k").Hold(ctx)
		if err == nil || ctx.Err() != nil || errors.Is(err, backend.ErrUnavailable) ||
			!strings.Contains(err.Error(), r.want) || strings.Contains(err.Error(), r.config.BearerToken) {
			t.Errorf("got %v, want at once an unmarked error with %q and without the token", err, r.want)
		}
	}
}

func testQuota(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	must(t, b.Release(t.Context(), mustAcquire(t, b, "old", "a")))
	const leases = "count/leases.coordination.k8s.io"
	c.Kubectl(t, "", "create", "quota", "-n", c.Name, "few", "--hard", leases+"=2")
	// Set the quota's status, as its controller would.
	c.Kubectl(t, "", "patch", "quota", "-n", c.Name, "few", "--subresource=status", "--type=merge",
		"-p", fmt.Sprintf(`{"status":{"hard":{%q:"2"},"used":{%[1]q:"2"}}}`, leases))
	keys := 0
	eventually(t, "a new key is ErrFull", func() bool {
		keys++
		_, err := b.Acquire(t.Context(), newLease(fmt.Sprint("new-", keys), "a"))
		return errors.Is(err, backend.ErrFull)
	})
	mustAcquire(t, c.newBackend(t, kubernetes.Options{}), "old", "a new process")
}

// testThrottled configures the Kubernetes feature API Priority and Fairness to reject the service
// account's requests.
func testThrottled(t *testing.T, c testCluster) {
	var mu sync.Mutex
	var sent []time.Time
	b := openBackend(t, c.configWithHook(func(*http.Request) {
		mu.Lock()
		defer mu.Unlock()
		sent = append(sent, time.Now())
	}), c.Name, kubernetes.Options{})
	must(t, b.Check(t.Context()))

	jail := `{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: no-seats},
  spec: {type: Limited, limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}}}
---
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: no-seats},
  spec: {matchingPrecedence: 50, priorityLevelConfiguration: {name: no-seats}, rules: [{
    subjects: [{kind: ServiceAccount, serviceAccount: {name: distmutex, namespace: ` + c.Name + `}}],
    resourceRules: [{verbs: ["*"], apiGroups: ["*"], resources: ["*"], namespaces: ["*"]}]}]}}`
	c.Kubectl(t, "---\n"+jail, "create", "-f", "-")

	// Even a priority level with no concurrency shares runs one request at a time. Keep it busy
	// with an upload that does not finish.
	uploader := restClient(t, c.Config)
	uploads, endUploads := context.WithCancel(t.Context())
	defer endUploads()
	var err error
	eventually(t, "the server answers 429", func() bool {
		body, w := io.Pipe()
		context.AfterFunc(uploads, func() { w.Close() })
		go uploader.Post().Namespace(c.Name).Resource("leases").SetHeader("Content-Type", "application/json").Body(body).Do(uploads)
		time.Sleep(200 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		_, err = b.Inspect(ctx, "k")
		return apierrors.IsTooManyRequests(err)
	})
	wantError(t, err, backend.ErrUnavailable)

	mu.Lock()
	refused := len(sent) - 1
	mu.Unlock()
	locked := make(chan error, 1)
	m := newSession(t, b, nil).Mutex("k")
	go func() { locked <- m.Do(t.Context(), func(context.Context) error { return nil }) }()
	eventually(t, "the client tries again", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(sent) > refused+1
	})
	endUploads()
	c.Kubectl(t, "", "delete", "flowschema", "no-seats")
	must(t, receiveError(t, locked))
	mu.Lock()
	defer mu.Unlock()
	if pause := sent[refused+1].Sub(sent[refused]); pause < time.Second {
		t.Errorf("the next request came %v after the 429, want at least its Retry-After", pause)
	}
}

func testEtcdIsFull(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	held := mustAcquire(t, b, "full", "a")
	alarm := func(action string) {
		reply, err := http.Post(c.EtcdURL+"/v3/maintenance/alarm", "application/json", strings.NewReader(`{"alarm":"NOSPACE","memberID":"1","action":"`+action+`"}`))
		must(t, err)
		if reply.Body.Close(); reply.StatusCode != http.StatusOK {
			t.Fatalf("%s of the alarm: %s", action, reply.Status)
		}
	}
	alarm("ACTIVATE")
	err := b.Renew(t.Context(), held)
	alarm("DEACTIVATE")
	wantError(t, err, backend.ErrFull)
	must(t, b.Release(t.Context(), held))
}

// testAPIServerRestarts kills and restarts the API server. The conformance suite crashes only etcd.
func testAPIServerRestarts(t *testing.T, c testCluster) {
	b := c.newBackend(t, kubernetes.Options{})
	held := mustAcquire(t, b, "restart", "a")
	c.APIServer.Kill()
	wantError(t, b.Renew(t.Context(), held), backend.ErrUnavailable)
	c.APIServer.Restart(t)
	served := startWaiter(t, c.newBackend(t, kubernetes.Options{}), "restart", "b")
	must(t, b.Renew(t.Context(), held))
	must(t, b.Release(t.Context(), held))
	if next := served(); next.Token <= held.Token {
		t.Errorf("token %d after %d, want a larger one", next.Token, held.Token)
	}
}
