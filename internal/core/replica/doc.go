// Package replica runs Raft for one member of a cluster.
//
// It wraps the RawNode of go.etcd.io/raft/v3 and adds what raft leaves to its users:
// several commands per log entry, forwarding of commands to the leader, batched
// linearizable reads, the membership as a state machine of its own, and the choice of the
// snapshot to send.
//
// The library is not forked, but this package extends its protocol: it holds back votes and
// acknowledgements, builds the appends for witnesses, responds to some ReadIndex requests
// itself, and starts an election early after the leader has crashed.
// docs/internals/raft-extensions.md lists every extension, with the argument for its safety.
// encoding.go has their formats, and hooks.go the order in which they run.
//
// The package is deterministic: it has no goroutine, channel, clock, file or socket.
// The only random numbers are raft's election timeouts. The caller calls the methods
// of [Replica] and carries out the [Effects] that [Replica.Effects] returns. Time is
// counted in ticks. The caller must
//
//   - call all methods from one goroutine,
//   - carry out every [Append] in order and pass it to [Replica.Appended] when it is
//     done, and likewise every [Apply] to [Replica.Applied],
//   - send the messages in Append.Durable only after the Append is durable.
//
// Invariants: the applied index is never above the commit index, and only
// [Replica.Applied] and the installation of a snapshot change it. The membership
// depends only on the log up to the applied index. At most one configuration change
// is in flight. A command is in the log at most once.
package replica
