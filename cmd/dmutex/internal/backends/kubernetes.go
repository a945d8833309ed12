package backends

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"regexp"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"

	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
)

// Silence client-go, which would log the errors that it also returns. Its logger may be set only
// before its first use.
func init() { klog.SetSlogLogger(slog.New(slog.DiscardHandler)) }

// kubernetesTarget is the namespace that a Kubernetes URL names.
type kubernetesTarget struct {
	config *rest.Config
	name   string
}

// parseKubernetes reads kubernetes://NAMESPACE, and finds the cluster as kubectl does: in a
// kubeconfig, or else by the pod's service account.
func parseKubernetes(c Config) (target, error) {
	l, err := c.parseURLWithParams("context", "kubeconfig")
	if err != nil {
		return nil, err
	}
	if !plainName.MatchString(l.hosts) || l.user+l.password+l.path != "" {
		return nil, l.errorf("the URL has to name a namespace and nothing else: write kubernetes://NAMESPACE")
	}
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.MigrationRules = nil // migration would write files
	if rules.ExplicitPath = l.params["kubeconfig"]; rules.ExplicitPath != "" && !filepath.IsAbs(rules.ExplicitPath) {
		rules.ExplicitPath = filepath.Join(c.dir, rules.ExplicitPath)
	}
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: l.params["context"]}).ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, l.errorf("nothing names a cluster: set KUBECONFIG, add ?kubeconfig=FILE to the URL, or run in a pod with a service account")
	} else if err != nil {
		return nil, l.errorf("the kubeconfig can't be used: %s", kubeconfigProblem(err))
	}
	if config.ExecProvider != nil {
		config.ExecProvider.StdinUnavailable, config.ExecProvider.StdinUnavailableMessage = true, "it belongs to the command that dmutex runs"
	}
	b, err := kubernetes.New(config, l.hosts, nil) // only to validate the remaining settings
	if err != nil {
		return nil, l.asConfigError(err)
	}
	return kubernetesTarget{config, l.hosts}, b.Close(context.Background())
}

var (
	unreadableKubeconfig = regexp.MustCompile(`error loading config file (".*?"):`)
	safeToPrintReason    = regexp.MustCompile(`yaml: line \d+|duplicate name "[^"]*"|permission denied|is a directory`)
)

// kubeconfigProblem returns the message of a clientcmd error, without any text that it quotes from
// the file. That text may contain tokens.
func kubeconfigProblem(err error) string {
	file := unreadableKubeconfig.FindStringSubmatch(err.Error())
	if file == nil {
		return withoutPasswords(err.Error())
	}
	return file[1] + ": " + cmp.Or(safeToPrintReason.FindString(err.Error()), "wrong format") + " (kubectl config view says more)"
}

func (n kubernetesTarget) String() string { return "kubernetes://" + n.name }

func (n kubernetesTarget) open(_ context.Context, log *slog.Logger) (Backend, error) {
	return kubernetes.New(n.config, n.name, &kubernetes.Options{Name: n.String(), Report: warningLogger(log, n.String())})
}

func (n kubernetesTarget) examine(ctx context.Context, lock string) []doctor.Finding {
	return doctor.Kubernetes(ctx, n.config, n.name, kubernetes.LeaseName(lock), n.String())
}
