// Package servertest starts servers with etcd's API for a Go test, as package httptest does for HTTP.
//
//	func TestStore(t *testing.T) {
//		client := servertest.New(t).Client
//		…
//	}
//
// [NewCluster] starts several members, which the test can kill, restart and partition. [Start] starts a cluster
// that many tests share, from TestMain.
//
// The members are unchanged servers of package server, in the test's process. Each has a client port on 127.0.0.1, so
// other clients and other processes can connect. The data directories and the connections between members are in
// memory. Everything is released when the test ends, and the members' log is printed only if the test has failed.
//
// Tests that use this package may run in parallel, but not in a bubble of testing/synctest, because the ports are real.
// A function that waits fails the test after two minutes, and must be called from the test's goroutine.
package servertest
