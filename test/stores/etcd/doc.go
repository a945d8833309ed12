// Package etcd tests backend/etcd on real clusters, and benchmarks it beside etcd's own mutex.
package etcd
