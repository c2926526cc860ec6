// Package testproc runs clusters of muster and etcd as processes, for tests and benchmarks:
//
//	c := testproc.Founders(t, 3, testproc.Config{Program: testproc.Muster(t)})
//	err := c.Start()
//	...
//	err = c.WaitReady()
//
// A [Process] is any program that can be started, stopped and killed. A [Member] adds the data directory, addresses
// and flags of a server. A [Cluster] is a set of members with reserved ports. The package also builds muster, from
// this source tree and from its releases, but it doesn't link the server.
//
// Processes run on this machine and write their output to files. They don't inherit environment variables that would
// configure them, and on Linux they end when the test does.
package testproc
