package node

import (
	"context"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/statemachine"
)

// preview is what the node knows about the entries of its log that are not applied.
type preview struct {
	incomplete atomic.Bool // the log could not be read at the start

	// Owned by the event loop.
	lastChange uint64               // no change of the membership in the log has a higher index
	commands   []statemachine.Entry // reused buffer
}

// ReadAhead waits until everything that was committed before the call is applied or previewed; see
// muster.Node.ReadAhead.
func (n *Node) ReadAhead(ctx context.Context) (cluster.Horizon, error) {
	return n.awaitRead(ctx, !n.preview.incomplete.Load())
}

// previewStored previews the entries that an earlier process has left in the log. The state machine contains the
// entries up to the index applied.
func (n *Node) previewStored(applied uint64) {
	n.preview.lastChange = applied
	log := n.cfg.Disk.Log
	if _, ok := n.cfg.Disk.Machine.(statemachine.Previewer); !ok {
		n.preview.lastChange = max(applied, log.LastIndex())
		return
	}
	for next := applied + 1; next <= log.LastIndex(); {
		entries, err := log.Entries(next, log.LastIndex()+1, 1<<20)
		if err != nil { // the node reports the error when raft needs the entry
			n.preview.incomplete.Store(true)
			return
		}
		n.previewEntries(entries)
		next += uint64(len(entries))
	}
}

// previewEntries passes the commands of entries that were appended to the log to the state machine. It is
// called on the event loop.
func (n *Node) previewEntries(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	p, first := &n.preview, entries[0].GetIndex()
	p.lastChange = min(p.lastChange, first-1) // the entries may replace others
	machine, previews := n.cfg.Disk.Machine.(statemachine.Previewer)
	for _, e := range entries {
		switch data := e.GetData(); {
		case e.GetType() != raftpb.EntryNormal, len(data) > 0 && wire.EntryKind(data[0]) == wire.EntryUpdate:
			p.lastChange = e.GetIndex()
		case previews && wire.HasCommands(data):
			_ = wire.ReadCommands(data, func(_ wire.RequestID, cmd []byte) { // the applier reports a corrupt entry
				p.commands = append(p.commands, statemachine.Entry{Index: e.GetIndex(), Command: cmd})
			})
		}
	}
	if previews {
		machine.Preview(first, p.commands)
		clear(p.commands)
		p.commands = p.commands[:0]
	}
}
