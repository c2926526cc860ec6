package node

import (
	"errors"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
)

// saveLogEnd records the log's final position and the membership in the repairs file, after the log is closed. The next
// start can use them, along with the state machine, to rebuild a damaged log or snapshot. The cause parameter is the
// reason for the shutdown.
func (n *Node) saveLogEnd(cause error) {
	meta, log := n.m.AppliedMeta(), n.cfg.Disk.Log
	// Don't record the end of a log that may have lost acknowledged entries: the next start would take that log for
	// complete.
	if meta == nil || errors.Is(cause, member.ErrLogIncomplete) || log.Doubt() != (raftlog.Doubt{}) {
		return
	}
	newest, err := raftlog.NewestSegment(n.cfg.Dir.FS(), n.cfg.Dir.LogPath())
	if err != nil {
		return
	}
	hard := log.HardState()
	_ = n.cfg.Repairs.Update(func(r *datadir.DamageRecord) { // without the record, the stop is like a crash
		r.Membership = meta
		r.Stop = &datadir.DamageStop{
			Self:      n.cfg.Self.NodeID,
			Segment:   max(newest, r.Segment),
			LastIndex: log.LastIndex(),
			Term:      hard.GetTerm(),
			Vote:      hard.GetVote(),
		}
	})
}
