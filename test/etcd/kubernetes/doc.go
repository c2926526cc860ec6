// Package kubernetes runs the tests of Kubernetes' storage layer, the packages etcd3 and
// cacher of k8s.io/apiserver/pkg/storage, against muster.
//
// The tests run unchanged, except that two are skipped because they don't test the server.
// They cover paginated, consistent and streamed lists, conditional writes, leases,
// compaction, watch lists, and watches with bookmarks and progress notifications. Only the
// source file that starts etcd is replaced, so that it starts muster. The run fails unless
// muster's metrics show that muster served the requests.
//
// The package is a separate module, to keep Kubernetes' dependencies apart.
package kubernetes

// Import the packages under test, so that the go command keeps them as dependencies.
import (
	_ "k8s.io/apiserver/pkg/storage/cacher"
	_ "k8s.io/apiserver/pkg/storage/etcd3"
)
