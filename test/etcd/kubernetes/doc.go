// Package kubernetes runs the tests of Kubernetes' storage layer against muster: those of each
// package below k8s.io/apiserver/pkg/storage whose tests can start etcd.
//
// The tests run unchanged. They cover paginated, consistent and streamed lists,
// conditional writes, leases, compaction, watch lists, and watches with bookmarks and
// progress notifications. Only the source file that starts etcd is replaced, so that it
// starts muster. The run fails unless muster's metrics show that muster served the
// requests.
//
// The package is a separate module, to keep Kubernetes' dependencies apart. It needs a later
// Go than muster, which the Makefile names.
package kubernetes

// Import the packages under test, so that the go command keeps them as dependencies.
import (
	_ "k8s.io/apiserver/pkg/storage/cacher"
	_ "k8s.io/apiserver/pkg/storage/cacher/consistency"
	_ "k8s.io/apiserver/pkg/storage/cacher/delegator"
	_ "k8s.io/apiserver/pkg/storage/etcd3"
	_ "k8s.io/apiserver/pkg/storage/storagebackend/factory"
)
