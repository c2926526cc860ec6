// Package apiserver tests a real kube-apiserver, built from a Kubernetes release, that
// stores its data in three muster members.
//
// The members are started with the flags and certificates of kubeadm's static pod. The API
// server runs its real etcd client, watch cache, compactor and leases. The tests compact
// the store and kill processes. They check that no acknowledged write is lost, that lists,
// pages and watches are consistent, and that the API server becomes ready again by itself.
// With -etcd, the tests run against etcd.
//
// The package is a separate module, so that it has exactly the dependencies of the
// Kubernetes release. It needs a later Go than muster, which the Makefile names. muster is
// built separately.
package apiserver
