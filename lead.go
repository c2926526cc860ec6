package muster

import "context"

// Lead calls work once in each term in which this node is the leader. It blocks until ctx ends or
// the node stops, and then returns the error of ctx or ErrStopped. Several calls may run at once.
//
// The call of work begins when the state machine has applied all commands of earlier terms. Its
// context ends when this node learns that the term is over. The function must then return: Lead
// waits for it. If it returns earlier, it is not called again before the next term.
//
// A leader that is cut off learns late that it was replaced, so work may run on two members for a
// moment. Therefore [Node.Propose] treats the context of work, and contexts derived from it,
// specially: the command gets into the log in this term or never. It is never forwarded to a later
// leader, and so never overwrites a decision of that leader. To fence writes to other systems,
// pass them the term, which is higher for each new leader.
//
// The term also rises across a restore and [ForceNew]. It jumps to the Unix time in
// microseconds, as of ForceNew or the start of the restored nodes. So store it in 64 bits; it stays
// below 2^53. It is then above all terms of the old cluster, even those that the backup or the
// survivor never saw, and above those of earlier recoveries. That needs a clock that is further
// ahead than the clocks of those recoveries were, by a microsecond for each election since.
//
// With any clock, the term is above that of the survivor, or of the backup given to RestoreFrom.
// If the clock is behind that term, or past the year 2112, at least a million terms are skipped.
// RestoreWithFeatures knows no term, and relies on the clock alone. It doesn't matter which release has written
// or restored the backup, but restored nodes that run an earlier release begin at term 2.
func (n *Node) Lead(ctx context.Context, work func(ctx context.Context, term uint64)) error {
	first := n.node()
	err := first.Lead(ctx, work)
	if n.node() != first { // a repair has finished meanwhile
		return n.node().Lead(ctx, work)
	}
	return err
}
