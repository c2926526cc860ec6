// Package formation founds a cluster, or joins one, for a node that is not yet a
// member. Founding means agreeing on a genesis record, which names the first members.
// docs/operate/members/formation.md describes its guarantees and limits, and
// docs/internals/formation-protocol.md the protocol.
//
// The package is deterministic. Ticks, requests and responses go into a
// [Formation], and [Effects] come out: state to save, and messages to send. Its
// work ends when the node is a member; it does not use Raft.
//
// A node goes through these stages in this order, and each is saved to disk
// before any other node sees it:
//
//	BLANK → PROMISED(ballot) → ACCEPTED(ballot, genesis) → member → removed
//
// One founder coordinates. If it fails, another one takes over with a higher
// ballot. There are three rounds:
//
//	Prepare  every founder promises to answer no lower ballot, and reports the genesis that it has accepted
//	Accept   every founder accepts one genesis: the one accepted before, if there is one
//	Commit   the coordinator starts as a member, and tells the other founders
//
// This is Paxos with one change: a quorum is every founder, not a majority of
// them. With majorities, one wiped disk is enough for two clusters: two of three
// nodes found a cluster, one of the two loses its disk, and founds another one
// with the third.
//
// # Rules
//
//   - A node concludes nothing from silence. A founder that doesn't respond delays
//     the founding for as long as it is silent, and [Formation.Why] says so. So does
//     any other address from the seeds or from discovery (see addresses.go).
//   - A node that sees a cluster with its cluster name neither founds nor
//     promises: it joins that cluster. If it sees two such clusters, it joins
//     neither.
//   - A node that a member has refused, or that a cluster expects at its address,
//     neither founds nor promises (see evidence.go).
//   - A node with an unauthenticated port outside loopback neither founds nor
//     promises, unless the operator wants that port (see forbidden.go).
//   - A node founds no empty cluster while its program holds the founding (see held.go).
//   - An accepted genesis is given up only if it can't have been committed (see
//     blockingFounders and acceptedIsDead), or if an operator confirms that its
//     missing founders are gone for good (see [Formation.Abandon]).
//   - If nodes were restored from a backup, only they found the cluster, and only if
//     all have the same backup (see restored.go).
//
// # Tests
//
// The transcripts in testdata show how nodes behave in typical cases. TestModel
// runs random networks with faults. The explorer runs this code through every
// state that a few nodes can reach when messages are lost and repeated, nodes
// crash and disks are wiped: `make explore TEST_DEEP=1` runs all of it, and each
// test run a small part.
//
// # Use
//
// A Formation is used by one goroutine, through package member. After [New] and
// after each input, the caller takes [Formation.Effects] and carries out Save
// before everything else. Every Call must end in [Formation.HandleResponse] or
// [Formation.HandleFailure]; without either it counts as timed out after a while.
package formation
