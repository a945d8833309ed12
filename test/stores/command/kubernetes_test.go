//go:build unix

package command

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/test/internal/kubetest"
)

func testKubernetesCredentials(t *testing.T, c *kubetest.Cluster) {
	n := c.NewNamespace(t, "credentials")
	text, err := os.ReadFile(n.Kubeconfig)
	must(t, err)
	h := newHost(t, n.URL)
	// as returns a host whose kubeconfig has another user.
	as := func(user string) host {
		return h.with("KUBECONFIG=" + h.write("changed", regexp.MustCompile(`\{token: .*?\}`).ReplaceAllLiteralString(string(text), user)))
	}
	h.at(n.URL + "?kubeconfig=" + n.Kubeconfig + "&context=test").locks()
	h.refuses(64, "add ?kubeconfig=FILE to the URL")
	authority := regexp.MustCompile(`certificate-authority(-data)?: [^,}\n]*`)
	h.with("KUBECONFIG="+h.write("untrusting", authority.ReplaceAllString(string(text), "insecure-skip-tls-verify: false"))).
		refuses(69, "for Kubernetes in the kubeconfig")
	h.write(".kube/config", string(text))
	h.with("KUBECONFIG=").doctor(0, "healthy +is in the cluster at "+c.Addr+", with Kubernetes v1", "healthy +gives this user all rights")
	as("{token: "+secret+"}").refuses(69, "does not accept the credentials")
	as("{token: "+secret+"}").doctor(69, "BROKEN .*401 Unauthorized")
	h.with(n.Env...).at("kubernetes://Upper").refuses(64, `the namespace is "Upper"`)
	h.with(n.Env...).at("kubernetes://default").doctor(69, "BROKEN +does not let this user get, create, patch, watch, list, delete leases")

	as(`{exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: echo, args: ["token: *`+secret+`"]}}`).refuses(69, "did not print an ExecCredential")

	// A plugin whose token has always expired runs for each request, also while the job does.
	plugin := h.write("plugin", fmt.Sprintf(`echo >>calls; echo '{"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential",
		"status": {"token": %q, "expirationTimestamp": "2001-01-01T00:00:00Z"}}'`, n.Config.BearerToken))
	as(fmt.Sprintf("{exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: sh, args: [%q]}}", plugin)).ok(
		"run", "--ttl", "10s", "a", "--", "sh", "-c", `rm calls; until [ -e calls ] && [ $(wc -l <calls) -ge 4 ]; do sleep 0.2; done`)

	t.Run("in a pod", func(t *testing.T) {
		pod := []string{"unshare", "--user", "--map-root-user", "--mount", "sh", "-ec",
			`d=/var/run/secrets/kubernetes.io; mount -t tmpfs none /var/run; mkdir -p $d; cp -r serviceaccount $d; exec "$@"`, "sh"}
		ip, port, _ := net.SplitHostPort(c.Addr)
		h := newHost(t, n.URL, "KUBECONFIG=", "KUBERNETES_SERVICE_HOST="+ip, "KUBERNETES_SERVICE_PORT="+port)
		h.write("serviceaccount/token", n.Config.BearerToken)
		h.write("serviceaccount/ca.crt", string(n.Config.CAData))
		probe := exec.Command(pod[0], append(pod[1:], "true")...)
		probe.Dir = h.dir
		if out, err := probe.CombinedOutput(); err != nil {
			t.Skipf("not checked: a pod's service account, since unshare says %v: %s", err, out)
		}
		h.startUnder(pod, "run", "a", "--", "true").want(0, "")
	})

	c.Kubectl(t, "", "patch", "-n", n.Name, "role", "distmutex", "--type=json", "-p",
		`[{"op": "replace", "path": "/rules/0/verbs", "value": ["get", "create", "patch", "list", "delete"]}]`)
	await(t, "word about the right to watch", func() bool {
		return strings.Contains(h.with(n.Env...).ask("doctor"), "does not let this user watch leases, so waiters poll")
	})
}

// testShippedCronJob runs the command of the example as two Jobs of one night would. Kubernetes marks
// a Job as failed unless its exit code is 0.
func testShippedCronJob(t *testing.T, c *kubetest.Cluster) {
	n := c.NewNamespace(t, "cronjob")
	command := c.Kubectl(t, "", "create", "-n", n.Name, "-f", kubetest.Manifest("cronjob.yaml"), "-o", "jsonpath={..containers[0].command[*]}")
	page, err := os.ReadFile("../../../doc/stores/kubernetes.md")
	must(t, err)
	if !strings.Contains(string(page), strings.TrimPrefix(command, "/usr/local/bin/")) {
		t.Errorf("doc/stores/kubernetes.md lacks the command %s", command)
	}
	dmutex, _, _ := strings.Cut(command, " -- ")
	args := append(strings.Fields(dmutex)[1:], "--", "sh", "-c", "echo ran >>log; exit 3")
	h := newHost(t, n.URL, n.Env...)
	h.start(args...).want(3, "")
	h.start(args...).want(0, "")
	if runs := len(h.lines("log")); runs != 1 {
		t.Errorf("the job ran %d times, want once", runs)
	}
}
