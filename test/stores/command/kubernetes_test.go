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
	// hostWithUser returns a host whose kubeconfig has another user.
	hostWithUser := func(user string) host {
		return h.withEnv("KUBECONFIG=" + h.writeFile("changed", regexp.MustCompile(`\{token: .*?\}`).ReplaceAllLiteralString(string(text), user)))
	}
	h.withURL(n.URL + "?kubeconfig=" + n.Kubeconfig + "&context=test").wantLockSucceeds()
	h.wantLockFails(64, "add ?kubeconfig=FILE to the URL")
	authority := regexp.MustCompile(`certificate-authority(-data)?: [^,}\n]*`)
	h.withEnv("KUBECONFIG="+h.writeFile("untrusting", authority.ReplaceAllString(string(text), "insecure-skip-tls-verify: false"))).
		wantLockFails(69, "for Kubernetes in the kubeconfig")
	h.writeFile(".kube/config", string(text))
	h.withEnv("KUBECONFIG=").wantDoctorReport(0, "healthy +is in the cluster at "+c.Addr+", with Kubernetes v1", "healthy +gives this user all rights")
	hostWithUser("{token: "+testSecret+"}").wantLockFails(69, "does not accept the credentials")
	hostWithUser("{token: "+testSecret+"}").wantDoctorReport(69, "BROKEN .*401 Unauthorized")
	h.withEnv(n.Env...).withURL("kubernetes://Upper").wantLockFails(64, `the namespace is "Upper"`)
	h.withEnv(n.Env...).withURL("kubernetes://default").wantDoctorReport(69, "BROKEN +does not let this user get, create, patch, watch, list, delete leases")

	hostWithUser(`{exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: echo, args: ["token: *`+testSecret+`"]}}`).wantLockFails(69, "did not print an ExecCredential")

	// The credential plugin returns a token that has already expired. So each request runs the
	// plugin again, even while the job is running.
	plugin := h.writeFile("plugin", fmt.Sprintf(`echo >>calls; echo '{"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential",
		"status": {"token": %q, "expirationTimestamp": "2001-01-01T00:00:00Z"}}'`, n.Config.BearerToken))
	hostWithUser(fmt.Sprintf("{exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: sh, args: [%q]}}", plugin)).mustRun(
		"run", "--ttl", "10s", "a", "--", "sh", "-c", `rm calls; until [ -e calls ] && [ $(wc -l <calls) -ge 4 ]; do sleep 0.2; done`)

	t.Run("in a pod", func(t *testing.T) {
		pod := []string{"unshare", "--user", "--map-root-user", "--mount", "sh", "-ec",
			`d=/var/run/secrets/kubernetes.io; mount -t tmpfs none /var/run; mkdir -p $d; cp -r serviceaccount $d; exec "$@"`, "sh"}
		ip, port, _ := net.SplitHostPort(c.Addr)
		h := newHost(t, n.URL, "KUBECONFIG=", "KUBERNETES_SERVICE_HOST="+ip, "KUBERNETES_SERVICE_PORT="+port)
		h.writeFile("serviceaccount/token", n.Config.BearerToken)
		h.writeFile("serviceaccount/ca.crt", string(n.Config.CAData))
		dryRun := exec.Command(pod[0], append(pod[1:], "true")...)
		dryRun.Dir = h.dir
		if out, err := dryRun.CombinedOutput(); err != nil {
			t.Skipf("not checked: a pod's service account, since unshare says %v: %s", err, out)
		}
		h.startWithWrapper(pod, "run", "a", "--", "true").wantExit(0, "")
	})

	c.Kubectl(t, "", "patch", "-n", n.Name, "role", "distmutex", "--type=json", "-p",
		`[{"op": "replace", "path": "/rules/0/verbs", "value": ["get", "create", "patch", "list", "delete"]}]`)
	waitFor(t, "word about the right to watch", func() bool {
		return strings.Contains(h.withEnv(n.Env...).mustRunWithRetry("doctor"), "does not let this user watch leases, so waiters poll")
	})
}

// testShippedCronJob runs the command from cronjob.yaml twice, as two Jobs in one night would. The
// second run must skip the work and exit with code 0, since Kubernetes would otherwise mark that
// Job as failed.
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
	h.start(args...).wantExit(3, "")
	h.start(args...).wantExit(0, "")
	if runs := len(h.readLines("log")); runs != 1 {
		t.Errorf("the job ran %d times, want once", runs)
	}
}
