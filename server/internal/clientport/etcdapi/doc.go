// Package etcdapi implements etcd's gRPC services KV, Watch, Lease, Auth,
// Cluster and Maintenance on top of a muster node and a kv store. The Lock and
// Election services are in package lockapi, and the listeners in package server.
//
// A write becomes one command that is proposed to the [Node]. A linearizable
// read waits for a read index (Raft thesis, section 6.4) and then reads the
// [Store]. A serializable read only reads the Store.
//
// Rules that hold for all methods:
//
//   - A write takes effect at most once per request. After it is proposed, no
//     error has the code Canceled or DeadlineExceeded, because etcd's client sends
//     a write again when it gets one of them (see toGRPC).
//   - Every response header has the cluster, member, term and revision, unless
//     etcd leaves them out.
//   - While authentication is enabled, a method that [route.OfRPC] does not list
//     needs root. The state machine checks the permissions for a write when it is
//     applied.
//   - A member that has not caught up may not know yet that authentication is
//     enabled. Requests for which that matters wait (see admit.go).
//   - A request waits for a leader or a quorum for at most
//     [Config.RequestTimeout]. Only membership changes may wait as long as the
//     client's deadline allows.
//   - A request waits for memory for its response, or for a password to be hashed, as long
//     as the client's deadline allows. See package budget.
package etcdapi
