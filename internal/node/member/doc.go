// Package member runs one node from its first start to its removal. It founds or joins a
// cluster, takes part in Raft, adds other nodes, and takes snapshots of the state machine.
// The decisions are made by packages formation, replica and membership; this package
// carries them out and keeps the node's state on disk.
//
// The package has no goroutine, clock or socket of its own. A [Runtime] provides them:
// internal/node in a real node, and server/internal/testkit/sim in a simulation. The work
// is divided as follows:
//
//   - A [Member] belongs to one goroutine, the event loop. After each input the loop calls
//     [Member.Drive]. No method waits for the disk or the network, except that a node
//     that is in no cluster yet waits until its state is saved.
//   - The [Writer] carries out [AppendJob]s. Nobody else writes the log.
//   - The [Applier] carries out [ApplyJob]s. Nobody else drives the state machine.
//   - The runtime carries out requests to other nodes, transfers of snapshots, and slow
//     work on the disk. It calls a function on the loop when they are done.
//   - A [View] is an immutable description of the node that any goroutine may read. It
//     also decides who may connect.
//
// A Member delegates to components, such as [Snapshots], joins and peerRuns. Each owns its state, and assemble shows
// which others it uses. Where the order of steps matters, [Member.Tick], Member.carryOut and View.checkPeer say why.
//
// Invariants: state is durable before any other node sees it. Once the node has sent
// anything based on its log, it refuses to start without that log. After a failure the
// member calls [Watcher.Fail] and does nothing more.
package member
