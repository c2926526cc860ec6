// Package comparison runs the same clients through the same events, such as a paused leader, on etcd, on muster's last
// release and on the current build, and counts the clients' errors. The current build must do at least as well as the
// better of the other two, except as listed in differences_test.go.
//
// Every scenario starts from a store with history, which is compacted once a second. Each member has a quiet client,
// whose watches and waits for a lock get no event until the scenario ends.
//
// By default it runs the regression scenarios and a few events, most of them with etcd's Go client alone. With
// TEST_DEEP=1 it runs each event under each test condition, and each change of users with each kind of login. At both
// depths it leaves out etcd or the release as soon as its counts can't change the verdict, unless -all-counts is given.
// From the repository's root:
//
//	make comparison
//	make comparison TEST_DEEP=1 COMPARISON='-run /leader-pause -all-counts'
//	make comparison COMPARISON='-muster cba57176 -release a3e23442 -rounds 1'
//	make comparison COMPARISON='-muster 0235ff49 -release cba57176 -rounds 1'
//
// The last two commands compare 0.4.0 and 0.5.0 with the release before, and fail. A client whose program is not
// installed is left out, unless MUSTER_REQUIRE_CLIENTS is set.
//
// Three rules keep a busy machine from failing the test:
//
//   - A worker counts each error once for an event, however long the event lasts.
//   - Counts that depend on the timing of a request have a tolerance.
//   - A scenario with a difference is repeated. It fails only if the best round of the current build
//     is worse than the worst round of the other server.
package comparison
