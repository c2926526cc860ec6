// Package differential compares muster with etcd. It sends the same random requests
// to both and compares everything in the responses: fields, error codes and messages,
// revisions and events.
//
// A program is a list of steps that a generator makes from a seed. Each area of the API has
// a generator, and generate_odd_test.go turns the generated requests into unusual ones.
// Both systems start with the same data. If an answer differs, the test shortens the
// program and prints it. differences_test.go lists the allowed differences.
//
// By default each run uses the same programs, 30 in most areas. This command runs 5000
// other programs:
//
//	go test ./differential -run KV -first 1000 -seeds 5000 -timeout 1h
//
// With -against etcd, etcd is compared with itself: any difference is a bug in this
// package.
package differential
