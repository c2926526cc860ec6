package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// commitNotices decides which followers need a new commit index at once.
//
// After each commit, raft sends every follower a commit notice: a MsgApp without entries.
// These notices and their responses are half of the messages of a write. A notice that no
// request waits for can be sent together with the next message.
type commitNotices struct {
	// awaited maps each follower to the index of the last entry with commands that it has
	// forwarded. A follower is removed from the map when it is sent that commit index.
	awaited map[cluster.NodeID]uint64
	// confCommit is the commit index at which the last configuration change was committed.
	confCommit uint64
}

// proposed records that the entry at index contains the commands.
func (c *commitNotices) proposed(commands []proposal, index uint64) {
	for i, p := range commands {
		if i == 0 || p.id.Origin != commands[i-1].id.Origin {
			c.awaited[p.id.Origin] = index
		}
	}
}

// markDeferrable sets Deferrable in each batch that has only commit notices for which no
// request waits.
func (c *commitNotices) markDeferrable(batches []Outgoing) {
	for _, o := range batches {
		b := o.Batch
		index, waits := c.awaited[o.To]
		b.Deferrable = !waits && len(b.Forwards) == 0 && len(b.Rejects) == 0 && b.Stall == nil
		for _, m := range b.Raft {
			isAppend := m.GetType() == raftpb.MsgApp
			if !isAppend || len(m.GetEntries()) > 0 || m.GetCommit() <= c.confCommit {
				b.Deferrable = false
			}
			if waits && isAppend && m.GetCommit() >= index {
				delete(c.awaited, o.To)
			}
		}
	}
}
