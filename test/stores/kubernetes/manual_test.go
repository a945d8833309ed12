package kubernetes_test

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/test/internal/kubetest"
	"github.com/distmutex/distmutex/test/repo/manual/operator"
)

// testExampleFromTheManual runs the Go code of doc/stores/kubernetes.md.
func testExampleFromTheManual(t *testing.T, c testCluster) {
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	led := false
	err := operator.Run(ctx, c.Config, c.Name, func(context.Context) error {
		defer cancel()
		led = *c.storedLease(t, electionKey).Spec.HolderIdentity != ""
		return nil
	})
	if !led {
		t.Errorf("the program has not led on the Lease %s: %v", electionKey, err)
	}
}

// testCronJob has the server check cronjob.yaml, with strict validation and against the
// "restricted" Pod Security Standard.
func testCronJob(t *testing.T, c testCluster) {
	c.Kubectl(t, "", "label", "namespace", c.Name, "pod-security.kubernetes.io/warn=restricted")
	c.Kubectl(t, "", "apply", "-n", c.Name, "--server-side", "--validate=strict", "--warnings-as-errors",
		"-f", kubetest.Manifest("role.yaml"), "-f", kubetest.Manifest("cronjob.yaml"))
	if account := c.Kubectl(t, "", "get", "cronjobs", "-n", c.Name, "-o", "jsonpath={..serviceAccountName}"); account != "distmutex" {
		t.Errorf("the job runs as %q, want the service account of the Role", account)
	}
}

// testAccountOfAnotherNamespace runs the command from doc/stores/kubernetes.md that lets pods use
// locks in another namespace.
func testAccountOfAnotherNamespace(t *testing.T, c testCluster) {
	pods := c.NewNamespace(t, c.Name+"-pods")
	b := openBackend(t, pods.Config, c.Name, kubernetes.Options{})
	if err := b.Check(t.Context()); !apierrors.IsForbidden(err) {
		t.Fatalf("Check without a binding: %v, want a refusal", err)
	}
	page, err := os.ReadFile("../../../doc/stores/kubernetes.md")
	must(t, err)
	command := regexp.MustCompile(`create rolebinding .*`).FindString(string(page))
	c.Kubectl(t, "", strings.Fields(strings.NewReplacer("PODS_NAMESPACE", pods.Name, "NAMESPACE", c.Name, "ACCOUNT", "distmutex").Replace(command))...)
	eventually(t, "the binding is in effect", func() bool { return b.Check(t.Context()) == nil })
}

func TestManualQuotesTheRuleOfTheShippedRole(t *testing.T) {
	role, err := os.ReadFile(kubetest.Manifest("role.yaml"))
	must(t, err)
	page, err := os.ReadFile("../../../doc/stores/kubernetes.md")
	must(t, err)
	_, rule, _ := strings.Cut(string(role), "rules:\n")
	if rule, _, _ = strings.Cut(rule, "---"); rule == "" || !strings.Contains(string(page), "rules:\n"+rule+"```") {
		t.Errorf("doc/stores/kubernetes.md lacks the rule of role.yaml:\n%s", rule)
	}
}
