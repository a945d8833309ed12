// Package kubernetes keeps locks in the Leases (coordination.k8s.io/v1) of one namespace, so a
// program in a cluster needs no other server.
//
// Each key has one Lease, whose name [LeaseName] returns. "kubectl get leases" shows the holder.
// The leader election of client-go and this package exclude each other on the same Lease, so a
// program can move from one to the other pod by pod. Other people's labels, annotations and owner
// references on a Lease are kept.
//
// A lock needs the verbs get, create, and patch or update on its Lease. The Role in the folder
// deploy also grants the verbs for waking waiters and for removing unused Leases. Package cas
// describes how the locks behave.
//
// No lock can keep a paused process from acting late. See package fencing.
package kubernetes

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// Options configure the backend. Nil and zero values mean the defaults.
type Options struct {
	// Identity names this process in the holderIdentity of the Leases that it holds, in at most 253
	// bytes of printable text. It need not be unique. The default is the host name, which in a pod
	// is the pod's name.
	Identity string

	// Skew is the largest difference between the clocks of the cluster's API servers, and of any
	// proxy that sets the Date header of their replies. It is at most an hour, and the default is
	// 1 s. If the clocks differ by more than Skew, a term can end early.
	//
	// If Skew is negative, this client does not use those clocks. It then deletes no Leases, and
	// takes a dead holder's lock only after it has seen that lock go unrenewed for a whole term.
	Skew time.Duration

	// Name names the cluster in errors. The default is "Kubernetes namespace" followed by the
	// namespace.
	Name string

	// Timeout limits each request, including a pause that the server has asked for. The default is
	// 5 s.
	Timeout time.Duration

	// Retain is how long the Lease of an unused key is kept, as in [cas.Options]. The default is 10
	// minutes. If it is negative, Leases are never deleted. A Lease that another program has
	// created, or has added metadata to, is always kept.
	Retain time.Duration

	// Report receives the errors that no caller sees, which come from watches and from deleting
	// unused Leases. Locks work in spite of these errors. Report must not block. If it is nil, the
	// errors are dropped.
	Report func(error)
}

const (
	maxIdentityBytes = 253
	maxSkew          = time.Hour

	// minPollPause is the shortest pause of a waiter whose watch has failed. An API server is
	// shared, and slower than a database.
	minPollPause = 50 * time.Millisecond
)

// New returns a backend that keeps its locks in the Leases of a namespace. It sends nothing; call
// [cas.Backend.Check] to test the connection and the rights. Bad arguments are a
// *backend.InvalidError.
//
// New does not change or keep config. The backend opens connections of its own, unless config has
// a Transport. It ignores QPS, Burst and RateLimiter, since a renewal must not queue behind other
// requests, and pauses when the server answers 429. Options.Timeout replaces config.Timeout.
//
// Close the backend after its sessions.
func New(config *rest.Config, namespace string, o *Options) (*cas.Backend, error) {
	opts := *cmp.Or(o, &Options{})
	switch {
	case config == nil:
		return nil, &backend.InvalidError{Field: "Config", Reason: "is nil"}
	case config.Host == "": // client-go would use localhost
		return nil, &backend.InvalidError{Field: "Config", Reason: "has no Host"}
	case len(validation.IsDNS1123Label(namespace)) > 0:
		return nil, &backend.InvalidError{Field: "Namespace", Reason: fmt.Sprintf(
			"is %.70q, not 1 to 63 of a-z, 0-9 and -, with no - at either end", namespace)}
	case len(opts.Identity) > maxIdentityBytes || !utf8.ValidString(opts.Identity) ||
		strings.ContainsFunc(opts.Identity, func(r rune) bool { return !unicode.IsPrint(r) }):
		return nil, &backend.InvalidError{Field: "Identity", Reason: fmt.Sprintf("is not printable text of at most %d bytes", maxIdentityBytes)}
	case opts.Skew > maxSkew:
		return nil, &backend.InvalidError{Field: "Skew", Reason: fmt.Sprintf("is %v, more than %v", opts.Skew, maxSkew)}
	}
	namespace = strings.Clone(namespace)
	opts.Identity = strings.Clone(opts.Identity)
	if opts.Identity == "" {
		host, _ := os.Hostname() // an error does no harm: the identity is only for display
		opts.Identity = cmp.Or(host, "distmutex")
	}
	opts.Skew = cmp.Or(opts.Skew, time.Second)
	opts.Name = cmp.Or(strings.Clone(opts.Name), "Kubernetes namespace "+namespace)
	opts.Timeout = cmp.Or(opts.Timeout, 5*time.Second)

	c, err := newClient(config, namespace, opts.Timeout)
	if err != nil {
		return nil, &backend.InvalidError{Field: "Config", Reason: "can't be used: " + err.Error()}
	}
	s := &store{client: c, opts: opts, watches: make(map[string]*leaseWatch)}
	return cas.New(s, &cas.Options{
		Name: opts.Name, Timeout: opts.Timeout, Poll: minPollPause, Retain: opts.Retain, Report: opts.Report, Check: s.check,
	})
}
