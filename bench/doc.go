// Package bench is empty. Its module has commands that compare muster with similar
// systems, so that those systems stay out of muster's own dependencies. README.md
// describes what is measured and how to read the results.
//
//   - etcd: one or three member processes of etcd and of muster, driven by the
//     same etcd client. It also has the soak test.
//   - scale: one member process of muster with much data.
//   - lib: three members in one process, of muster, hashicorp/raft and dragonboat.
//     Commands are proposed on the leader.
//   - groups: three processes, each with many groups on one port.
package bench
