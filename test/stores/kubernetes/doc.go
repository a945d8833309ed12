// Package kubernetes tests backend/kubernetes on a real kube-apiserver, and against the leader
// election of client-go.
package kubernetes
