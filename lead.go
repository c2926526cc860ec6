package muster

import "context"

// Lead calls work once in each term in which this node is the leader. It blocks until ctx ends or the node stops, and
// then returns ctx's error or ErrStopped. Several Lead calls may run concurrently.
//
// The work function starts once the state machine has applied all commands from earlier terms. Its context is canceled
// when this node learns that the term is over, and Lead then waits for it to return. If it returns early, it is not
// called again until the next term.
//
// A member whose state differs from that of the majority does no work; see [Node.CheckState]. The context is canceled
// then too. If that member remains the leader and later agrees with the majority, work is called again in the same term.
//
// A partitioned leader doesn't know right away that it was replaced, so work may briefly run on two members. To make
// that safe, pass work's context, or one derived from it, to [Node.Propose]. The command then enters the log in this
// term or not at all, so it can't overwrite a later leader's decision. For writes to other systems, use the term as a
// fencing token.
//
// The term keeps increasing across a restore or [ForceNew]: it jumps to the Unix time in microseconds when ForceNew
// runs or the restored nodes start. Store it in 64 bits; it stays below 2^53. The new term exceeds all terms of the old
// cluster, even those that the backup or the survivor never saw, and those of earlier recoveries. This assumes that
// since each earlier recovery, the clock has advanced by at least a microsecond per election.
//
// Even with a wrong clock, the new term exceeds the term of the survivor, or of the backup given to RestoreFrom. If the
// clock is behind that term, or past the year 2112, at least a million terms are skipped. A restore with
// [RestoreOptions.Import] has no previous term to go by, and relies on the clock alone.
func (n *Node) Lead(ctx context.Context, work func(ctx context.Context, term uint64)) error {
	first := n.node()
	err := first.Lead(ctx, work)
	if n.node() != first { // a repair has finished meanwhile
		err = n.node().Lead(ctx, work)
	}
	if n.Glance().Leader == 0 { // waiting while another member leads needs no explanation
		return n.Explain(err)
	}
	return err
}
