//go:build unix

package stores

import (
	"testing"

	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/test/internal/kubetest"
)

var kubernetesCells = []cell{}

func kubernetesSite(t *testing.T) *site {
	cluster := kubetest.Start(t)
	return &site{url: cluster.URL, env: cluster.Env, kube: cluster, connections: 8, open: func(t *testing.T, c client) backend.Backend {
		config := rest.CopyConfig(cluster.Config)
		config.Dial = c.wire.DialContext
		if c.wrongPassword {
			config.BearerToken = secret
		}
		return openKubernetes(t, config, cluster.Name, &kubernetes.Options{Timeout: c.timeout})
	}}
}

func openKubernetes(t *testing.T, config *rest.Config, namespace string, o *kubernetes.Options) backend.Backend {
	t.Helper()
	b, err := kubernetes.New(config, namespace, o)
	must(t, err)
	closeAtEnd(t, b)
	return b
}
