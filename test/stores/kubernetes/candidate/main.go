//go:build candidate

// Candidate runs the leader election of client-go. When it is elected, it prints the current time
// in µs. It resigns when its input ends.
//
// The election package imports every API group, which takes minutes to compile. So candidate is a
// separate program behind a build tag, and only the long tests build it.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"
)

func main() {
	kubeconfig := flag.String("kubeconfig", "", "the file with the cluster and the credentials")
	namespace, name := flag.String("namespace", "", "of the Lease"), flag.String("name", "", "of the Lease")
	identity, term := flag.String("identity", "", "of this candidate"), flag.Duration("term", 0, "the LeaseDuration")
	flag.Parse()
	if *kubeconfig == "" { // required, or client-go would search for a cluster by itself
		log.Fatal("-kubeconfig is missing")
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	config.QPS = -1
	renewDeadline := *term * 2 / 3
	lock, err := resourcelock.NewFromKubeconfig(resourcelock.LeasesResourceLock, *namespace, *name,
		resourcelock.ResourceLockConfig{Identity: *identity}, config, renewDeadline)
	if err != nil {
		log.Fatal(err)
	}
	ctx, resign := context.WithCancel(klog.NewContext(context.Background(), klog.Logger{}))
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		resign()
	}()
	fmt.Println("started")
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: *term, RenewDeadline: renewDeadline, RetryPeriod: 200 * time.Millisecond, ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { fmt.Println(time.Now().UnixMicro()) },
			OnStoppedLeading: func() {},
		},
	})
}
