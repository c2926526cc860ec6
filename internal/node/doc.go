// Package node runs one node. It connects a [member.Member], which decides what to do, to the
// clock, the disk and the network.
//
// These goroutines do the work:
//
//   - The event loop owns the member. It handles requests and messages in batches, and
//     never waits for the goroutines below.
//   - The appender is the only writer of the log. It writes everything that is waiting at
//     once, with one sync.
//   - The applier calls the state machine.
//   - The transport has one sender for each peer and one reader for each connection.
//   - Rare and slow work, such as sending a snapshot or a request to another node, gets a
//     goroutine of its own, which passes the result to the event loop.
//
// They pass work to each other through queues without a limit, so that a full queue never
// blocks a goroutine. Instead, [Node.Propose] returns ErrOverloaded while too many commands are
// pending. If the disk or the state machine fails, the node stops; see [Node.Err].
//
// Work beside Raft has packages of its own: features, keyring, clocks, scrub and others below this one. They don't
// know Node. Each gets the node's [live.State], and small interfaces for what else it needs; see parts.go.
//
// Package muster is the public API of this package. The simulator runs the same member.Member
// without this package.
package node
