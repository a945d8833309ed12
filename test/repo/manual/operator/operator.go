// Package operator contains the Go code shown in doc/stores/kubernetes.md. The tests in
// test/stores/kubernetes run this code, since they already have a cluster.
package operator

import (
	"context"

	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/mutex"
)

// Run calls reconcile while this process is the leader.
func Run(ctx context.Context, config *rest.Config, namespace string, reconcile func(context.Context) error) error {
	b, err := kubernetes.New(config, namespace, nil) // in a pod, config comes from rest.InClusterConfig
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)

	return locks.Mutex("operator.example.com").Lead(ctx, reconcile) // the name of the election's Lease
}
