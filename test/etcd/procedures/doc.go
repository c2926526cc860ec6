// Package procedures runs the procedures of etcd's operators on etcd and on
// `muster serve --etcd-flags`, with the same flags and the same etcdctl commands.
//
// A procedure is a function that takes a cluster through its steps and fails if a step does.
// It passes only if it passes on both servers, so etcd checks the test and the test checks
// muster. Each file has one table of procedures. etcd runs only the first procedure of each
// table, unless TEST_DEEP=1 is set: set it when you add or change a procedure.
//
// To run one procedure on one server:
//
//	go test ./procedures -run 'TestMembership/replace_a_failed_member/muster'
package procedures
