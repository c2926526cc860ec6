// Package mustertest runs whole clusters inside a Go test. The test can start,
// stop, crash, wipe and partition the members. The package also has a test that
// every state machine should pass, [TestMachine].
//
//	func TestCounter(t *testing.T) {
//		c := mustertest.New(t, mustertest.Options{Machine: func(string) statemachine.Machine {
//			return statemachine.InMemory(&counter{})
//		}})
//		c.Start() // n1, n2 and n3
//		c.Ready(t.Context())
//		c.Crash("n2")
//		…
//	}
//
// Options.Start runs the program's service on each member, and [Cluster.Agree]
// compares the states of the members.
//
// To test an upgrade, save the state of one version with [Cluster.SaveSnapshot],
// and give it to the next with [LoadSnapshot] or [Cluster.RestoreSnapshot].
// [Cluster.SaveLog] and [ReplayLog] check that old commands replay as before.
//
// The members are real nodes of package muster, with their goroutines, timeouts
// and files (in t.TempDir). Only the network is in memory. In a
// [testing/synctest] bubble time is virtual: a test can wait for an hour
// without delay, and doesn't fail on a busy machine.
//
// Errors in the use of the package, and nodes that can't be started, end the
// test. t.Cleanup closes everything. Methods of [Cluster] may be called from
// any goroutine, except those that can end the test, which must be called from
// the goroutine of the test.
package mustertest
