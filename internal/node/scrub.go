package node

import (
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/damage"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

const (
	// The scrub pauses for scrubPause after each scrubBytes, so it reads at most 8 MiB per second.
	scrubBytes = 1 << 20
	scrubPause = time.Second / 8
	// expireInterval is the time between two checks whether damaged files can be deleted.
	expireInterval = time.Minute
)

// scrub verifies the files of the data directory again and again, and replaces damaged ones, until
// the node ends.
func (n *Node) scrub() {
	if !n.finishStartRepair() {
		return
	}
	var next <-chan time.Time
	if n.cfg.ScrubInterval > 0 {
		next = time.After(0)
	}
	expire := time.NewTicker(expireInterval)
	defer expire.Stop()
	for {
		var err error
		select {
		case <-n.ctx.Done():
			return
		case <-n.damage.suspect:
			err = n.scrubSnapshot(snapshot.Until(n.ctx))
		case <-expire.C:
			err = n.cfg.Journal.ExpireAside(n.diskLow.Load() != nil)
		case <-next:
			pace := n.scrubPace()
			err = errors.Join(n.scrubDocuments(), n.scrubMachine(pace), n.scrubSnapshot(pace), n.scrubLog(pace))
			next = time.After(n.cfg.ScrubInterval)
		}
		if err != nil && n.ctx.Err() == nil {
			n.log.Warn("the data directory could not be verified; trying again later", "err", err)
		}
	}
}

// finishStartRepair waits until the member has a snapshot and has applied its log. A repair that
// began before the node ran is finished then. It returns false if the node has ended.
func (n *Node) finishStartRepair() bool {
	if n.wait(n.ctx, func(v *member.View) bool { return v.InCluster() && v.Status.Applied > 0 }) != nil {
		return false
	}
	committed := n.live.committed.Load()
	if n.wait(n.ctx, func(v *member.View) bool { return v.Status.Applied >= committed }) != nil {
		return false
	}
	if r := n.cfg.Journal.Record(); r.Repair.Damage.Part == string(datadir.PartSnapshot) && r.Repair.Method == "" {
		_ = n.scrubSnapshot(snapshot.Until(n.ctx)) // the node has stopped before it had replaced the snapshot
	}
	n.repaired()
	return n.ctx.Err() == nil
}

// scrubPace returns the function that slows down one pass of the scrub.
func (n *Node) scrubPace() snapshot.Pace {
	read := 0
	return func(bytes int) error {
		for read += bytes; read >= scrubBytes && n.ctx.Err() == nil; read -= scrubBytes {
			select {
			case <-time.After(scrubPause):
			case <-n.ctx.Done():
			case <-n.damage.suspect: // a peer waits for the snapshot, and the pass may take hours
				if err := n.scrubSnapshot(snapshot.Until(n.ctx)); err != nil {
					return err
				}
			}
		}
		return n.ctx.Err()
	}
}

func (n *Node) scrubDocuments() error {
	for _, part := range []datadir.Part{datadir.PartIdentity, datadir.PartState, datadir.PartPeers} {
		cause := n.cfg.Dir.Verify(part)
		if cause != nil && !errors.Is(cause, datadir.ErrDamaged) {
			return cause
		}
		if cause == nil || !n.found(part, cause) {
			continue
		}
		self := n.cfg.Self
		id := datadir.Identity{Incarnation: self.Incarnation, Name: self.Name, Epoch: n.cfg.Epoch, Boots: n.cfg.Boots}
		if err := n.cfg.Dir.SaveIdentity(id); err != nil {
			n.fail(err)
		}
		n.await(n.m.ReplaceDocuments)
		n.repaired()
	}
	return nil
}

func (n *Node) scrubMachine(pace snapshot.Pace) error {
	machine, ok := n.cfg.Disk.Machine.(statemachine.Verifier)
	if !ok {
		return nil
	}
	err := machine.Verify(pace)
	if errors.Is(err, statemachine.ErrDamaged) {
		n.fail(err)
	}
	return err
}

// scrubSnapshot replaces a damaged snapshot by a new one. If the state machine is damaged too, it
// stops the node instead.
func (n *Node) scrubSnapshot(pace snapshot.Pace) error {
	snap, err := onLoop(n.ctx, n, n.m.CurrentSnapshot)
	if snap == nil {
		return err
	}
	// The snapshot is not acquired, so that a slow pass does not keep its files on disk.
	cause := n.cfg.Disk.Snapshots.Verify(snap, pace)
	if now, err := onLoop(n.ctx, n, n.m.CurrentSnapshot); now != snap {
		return err
	}
	if !errors.Is(cause, snapshot.ErrDamaged) {
		return cause
	}
	if !n.found(datadir.PartSnapshot, cause) {
		return nil
	}
	// The state machine may share the damaged file. A new snapshot would show that too, but it needs a
	// new entry, and therefore a quorum. Until then, this node would run on damaged data.
	if err := n.scrubMachine(snapshot.Until(n.ctx)); errors.Is(err, statemachine.ErrDamaged) {
		return err
	}
	n.await(n.m.ReplaceSnapshot)
	n.repaired()
	return nil
}

// scrubLog replaces a damaged log. The member still has its vote in memory, and its entries in
// memory or in the state machine, so it keeps its identity. If it needs a damaged entry after
// all, it stops.
func (n *Node) scrubLog(pace snapshot.Pace) error {
	cause := n.cfg.Disk.Log.Verify(pace)
	if _, corrupt := errors.AsType[*raftlog.CorruptError](cause); cause != nil && !corrupt {
		return cause
	}
	if cause != nil && n.found(datadir.PartLog, cause) {
		n.await(n.m.ReplaceLog)
		n.repaired()
	}
	newest, err := raftlog.NewestSegment(n.cfg.Dir.FS(), n.cfg.Dir.LogPath())
	if err != nil || newest <= n.cfg.Journal.Record().Segment {
		return err
	}
	// The name of a segment must be durable before its number is.
	if err := fsys.SyncDir(n.cfg.Dir.FS(), n.cfg.Dir.LogPath()); err != nil {
		n.fail(fmt.Errorf("%w: %w", datadir.ErrFailed, err))
	} else if err := n.cfg.Journal.Update(func(r *damage.Record) { r.Segment = newest }); err != nil {
		n.fail(err)
	}
	return nil
}

// await calls begin on the event loop, and waits until done is called or the node ends.
func (n *Node) await(begin func(done func())) {
	done := make(chan struct{})
	n.call(func() { begin(func() { close(done) }) })
	_, _ = receive(n.ctx, n, done) // the caller checks whether the node has ended
}
