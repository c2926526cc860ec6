// Package comparison runs the same clients through the same events, such as a paused leader, on etcd, on muster's last
// release and on the current build, and counts the clients' errors. The current build must do at least as well as the
// better of the other two, except as listed in differences_test.go.
//
// By default it runs the regression scenarios and one event, and leaves out etcd or the release as soon as its counts
// can't change the verdict. With TEST_DEEP=1 it runs every combination of an event and a test condition, on all three
// servers. From the repository's root:
//
//	make comparison
//	make comparison TEST_DEEP=1 COMPARISON='-run /leader-pause'
//	make comparison COMPARISON='-muster cba57176 -release a3e23442 -rounds 1'
//
// The last command compares 0.4.0 with 0.3.0, and fails. A client whose program is not installed
// is left out, unless MUSTER_REQUIRE_CLIENTS is set.
//
// Three rules keep a busy machine from failing the test:
//
//   - A worker counts each error once for an event, however long the event lasts.
//   - Counts that depend on the timing of a request have a tolerance.
//   - A scenario with a difference is repeated. It fails only if the best round of the current build
//     is worse than the worst round of the other server.
package comparison
