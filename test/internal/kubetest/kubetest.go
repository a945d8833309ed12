// Package kubetest starts a real kube-apiserver and its etcd for a test. Both listen on loopback,
// and end with the test. There are no nodes and no controllers, so no pod runs.
//
// The test is skipped under -short. If a program is missing, it is skipped too, or fails if
// DISTMUTEX_REQUIRE_SERVERS is 1.
package kubetest

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/test/internal/ports"
)

const waitLimit = 4 * time.Minute // generous, since the machine may be busy

// Cluster is a running API server with RBAC, and a first namespace for locks.
type Cluster struct {
	*Namespace
	Addr    string       // the API server's address
	Version string       // for example "Kubernetes v1.34.1"
	Admin   *rest.Config // a client configuration with all rights

	AdminKubeconfig string // the path of a kubeconfig file for Admin

	Etcd, APIServer *Process
	EtcdURL         string

	dir, kubectl string
}

// Namespace is a Kubernetes namespace with the Role from backend/kubernetes/deploy, and a service
// account that has only that Role.
type Namespace struct {
	Name   string
	Config *rest.Config // the service account's client configuration

	// Kubeconfig is the path of a kubeconfig file that uses the service account and defaults to
	// this namespace.
	Kubeconfig string

	// URL and Env are the backend URL and the environment variables for dmutex. If the test itself
	// runs inside a Kubernetes cluster, Env keeps dmutex from detecting that outer cluster.
	URL string
	Env []string
}

// Start starts a cluster, which takes some seconds.
func Start(t testing.TB) *Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("not checked with -short: locks on a real Kubernetes API server")
	}
	etcd, apiserver := findProgram(t, "etcd"), findProgram(t, "kube-apiserver")
	c := &Cluster{dir: t.TempDir(), kubectl: findProgram(t, "kubectl")}

	clients, peers := "http://"+ports.Reserve(t), "http://"+ports.Reserve(t)
	c.EtcdURL = clients
	c.Etcd = &Process{program: etcd, logPath: c.path("etcd.log"), args: []string{
		"--data-dir=" + c.path("etcd"), "--log-level=warn", "--heartbeat-interval=10", "--election-timeout=100",
		"--listen-client-urls=" + clients, "--advertise-client-urls=" + clients,
		"--listen-peer-urls=" + peers, "--initial-advertise-peer-urls=" + peers, "--initial-cluster=default=" + peers,
	}, checkReady: func() error {
		_, err := httpGet(&rest.Config{Host: clients}, "/health")
		return err
	}}
	t.Cleanup(c.Etcd.Kill)
	c.Etcd.Restart(t)

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	der, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	keyFile := c.writeFile(t, "accounts.key", pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
	token := rand.Text()
	c.Addr = ports.Reserve(t)
	c.Admin = c.restConfig(token)
	_, port, _ := net.SplitHostPort(c.Addr)
	c.APIServer = &Process{program: apiserver, logPath: c.path("apiserver.log"), args: []string{
		"--etcd-servers=" + clients, "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port=" + port,
		"--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24", "--cert-dir=" + c.dir,
		"--authorization-mode=RBAC", "--token-auth-file=" + c.writeFile(t, "tokens.csv", []byte(token+",admin,admin,system:masters\n")),
		"--service-account-issuer=https://" + c.Addr, "--service-account-key-file=" + keyFile, "--service-account-signing-key-file=" + keyFile,
	}, checkReady: func() error {
		ca, err := os.ReadFile(c.path("apiserver.crt")) // the server writes it at its first start
		if err != nil {
			return err
		}
		config := c.restConfig(token)
		config.CAData = ca
		if _, err = httpGet(config, "/readyz"); err == nil && c.Admin.CAData == nil {
			c.Admin.CAData = ca
		}
		return err
	}}
	t.Cleanup(c.APIServer.Kill)
	c.APIServer.Restart(t)

	var version struct{ GitVersion string }
	text, err := httpGet(c.Admin, "/version")
	must(t, cmp.Or(err, json.Unmarshal(text, &version)))
	c.Version = "Kubernetes " + version.GitVersion
	c.AdminKubeconfig = c.writeKubeconfig(t, "admin.kubeconfig", "default", token)
	c.Namespace = c.NewNamespace(t, "locks")
	return c
}

// NewNamespace creates a namespace, and applies distmutex's manifest role.yaml to it.
func (c *Cluster) NewNamespace(t testing.TB, name string) *Namespace {
	t.Helper()
	role, err := os.ReadFile(Manifest("role.yaml"))
	must(t, err)
	c.Kubectl(t, fmt.Sprintf("apiVersion: v1\nkind: Namespace\nmetadata: {name: %q}\n---\n%s", name, role), "create", "-n", name, "-f", "-")
	token := strings.TrimSpace(c.Kubectl(t, "", "create", "token", "-n", name, "distmutex"))
	n := &Namespace{Name: name, Config: c.restConfig(token), Kubeconfig: c.writeKubeconfig(t, name+".account.kubeconfig", name, token), URL: "kubernetes://" + name}
	n.Env = []string{"KUBECONFIG=" + n.Kubeconfig, "KUBERNETES_SERVICE_HOST=", "KUBERNETES_SERVICE_PORT="}
	// Wait until the service account's permissions take effect. They lag, since RBAC reads from a
	// cache.
	for deadline := time.Now().Add(waitLimit); ; time.Sleep(20 * time.Millisecond) {
		if _, err := httpGet(n.Config, "/apis/coordination.k8s.io/v1/namespaces/"+name+"/leases"); err == nil || time.Now().After(deadline) {
			must(t, err)
			return n
		}
	}
}

// Kubectl runs kubectl with all rights, and returns its output. It fails the test if kubectl fails.
func (c *Cluster) Kubectl(t testing.TB, stdin string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, c.kubectl, args...)
	cmd.Env, cmd.Stdin, cmd.Stderr = []string{"HOME=" + c.dir, "KUBECONFIG=" + c.AdminKubeconfig}, strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, &stderr)
	}
	return string(out)
}

// Manifest returns the path of a file in backend/kubernetes/deploy.
func Manifest(name string) string {
	_, source, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(source), "..", "..", "..", "backend", "kubernetes", "deploy", name)
}

func (c *Cluster) path(name string) string { return filepath.Join(c.dir, name) }

func (c *Cluster) writeFile(t testing.TB, name string, data []byte) (path string) {
	t.Helper()
	must(t, os.WriteFile(c.path(name), data, 0o600))
	return c.path(name)
}

func (c *Cluster) restConfig(token string) *rest.Config {
	config := &rest.Config{Host: "https://" + c.Addr, BearerToken: token, QPS: -1}
	if c.Admin != nil {
		config.CAData = c.Admin.CAData
	}
	return config
}

func (c *Cluster) writeKubeconfig(t testing.TB, name, namespace, token string) (path string) {
	t.Helper()
	return c.writeFile(t, name, fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test, namespace: %q}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: test, user: {token: %q}}]
`, namespace, c.Admin.Host, c.path("apiserver.crt"), token))
}

// httpGet returns the body of a reply with the status 200. It leaves no connection open.
func httpGet(config *rest.Config, path string) ([]byte, error) {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, "GET", config.Host+path, nil)
	if err != nil {
		return nil, err
	}
	request.Close = true
	reply, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if reply.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s: %s", path, reply.Status, body)
	}
	return body, err
}
