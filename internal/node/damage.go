package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/damage"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// damageState is what a node knows about damage, in addition to its journal.
type damageState struct {
	suspect   chan struct{}                // has a value if the current snapshot must be verified now
	inherited atomic.Bool                  // the pending repair began before this node ran
	waiting   atomic.Pointer[event.Reason] // what the repair of an idle node waits for
	stopErr   atomic.Pointer[error]        // result of recordStop
}

// watchDamage starts the goroutines that find and repair damage.
func (n *Node) watchDamage() {
	n.emitDamage()
	n.spawn(n.scrub)
	if machine, ok := n.cfg.Disk.Machine.(statemachine.Verifier); ok {
		n.spawn(func() {
			select {
			case err := <-machine.Damaged():
				n.fail(err)
			case <-n.ctx.Done():
			}
		})
	}
}

// emitDamage emits the event of the pending repair, if there is one.
func (n *Node) emitDamage() {
	if r := n.cfg.Journal.Record(); r.Pending() {
		n.emit(r.Repair.Damage)
	}
}

// found records damage that the running member is about to repair. It returns false if the node
// has to stop instead.
func (n *Node) found(part datadir.Part, cause error) bool {
	if n.ctx.Err() != nil {
		return false
	}
	err := n.cfg.Journal.Found(part, cause)
	n.emitDamage()
	if err != nil {
		n.fail(err)
	}
	return err == nil
}

// repaired finishes the pending repair, unless the node has ended before.
func (n *Node) repaired() {
	if n.ctx.Err() != nil || !n.cfg.Journal.Record().Pending() {
		return
	}
	e, err := n.cfg.Journal.Repaired()
	if err != nil {
		n.fail(err)
		return
	}
	n.damage.inherited.Store(false)
	n.emit(e)
}

// damagedPart returns the part of the data directory whose damage has caused an error, or "".
func damagedPart(err error) datadir.Part {
	_, corrupt := errors.AsType[*raftlog.CorruptError](err)
	switch {
	case corrupt || errors.Is(err, member.ErrLogIncomplete):
		return datadir.PartLog
	case errors.Is(err, statemachine.ErrDamaged):
		return datadir.PartMachine
	}
	return ""
}

// recordStop returns the error of a node that stops because of cause. If cause is damage, it
// records the damage for the next start, and adds [damage.ErrNeedsRepair].
func (n *Node) recordStop(cause error) error {
	incomplete, part := errors.Is(cause, member.ErrLogIncomplete), damagedPart(cause)
	if part == "" {
		return cause
	}
	err := n.cfg.Journal.Update(func(r *damage.Record) {
		r.Repair.LogIncomplete = incomplete
		if n.damage.inherited.Load() {
			r.Count() // the repair has failed, and must not be repeated for ever
		}
	})
	return cmp.Or(err, n.cfg.Journal.Found(part, cause), fmt.Errorf("%w; %w", cause, damage.ErrNeedsRepair))
}

// whyDamage returns the reasons about damage and its repair.
func (n *Node) whyDamage() []event.Reason {
	if r := n.damage.waiting.Load(); r != nil {
		return []event.Reason{*r}
	}
	// Closing may take long, and Err returns nil until it has finished.
	if cause := context.Cause(n.ctx); damagedPart(cause) != "" {
		return []event.Reason{diagnose.DataDamagedRepairable(cause.Error())}
	}
	return n.cfg.Journal.Why()
}

// suspectSnapshot reports whether the error of a transfer indicates that this member's snapshot is
// damaged. If so, it makes the scrub verify the snapshot now.
func (n *Node) suspectSnapshot(err error) bool {
	refusal, refused := errors.AsType[*snapshot.Refusal](err)
	if !errors.Is(err, snapshot.ErrDamaged) && !(refused && refusal.Code == snapshot.RefusedDamaged) {
		return false
	}
	wait.Notify(n.damage.suspect)
	return true
}

// serveFetch sends a snapshot to a member whose own snapshot is damaged.
func (n *Node) serveFetch(ctx context.Context, peer wire.Hello, conn net.Conn) {
	release := func() {}
	defer func() { release() }()
	err := snapshot.Serve(ctx, conn, func(index uint64) (*snapshot.Snapshot, error) {
		m, ok := n.live.view.Load().Membership.Member(peer.Self.NodeID)
		if !ok || m.Incarnation != peer.Self.Incarnation {
			return nil, errors.New("only members may ask for a snapshot")
		}
		type held struct {
			snap    *snapshot.Snapshot
			release func()
		}
		h, err := onLoop(n.ctx, n, func() (h held) {
			h.snap, h.release = n.m.SnapshotFor(index)
			return h
		})
		if h.snap == nil {
			return nil, cmp.Or(err, fmt.Errorf("it has no snapshot at index %d or later yet", index))
		}
		release = h.release
		return h.snap, n.cfg.Disk.Snapshots.CheckOnce(h.snap, snapshot.Until(ctx))
	}, snapshot.SendOptions{Limit: n.streams.limit})
	if err == nil {
		n.log.Info("sent a snapshot to a member whose data is damaged", "member", peer.Self.Name)
	}
	n.suspectSnapshot(err)
}

// errReplaced is the cause with which an idle node ends after a successful repair.
var errReplaced = fmt.Errorf("%w: its repair has just finished", ErrNotMember)

// StartIdle starts a node that is in no cluster, and uses neither files nor the network. It
// responds to the program's calls while repair runs, and ends when repair returns. The function
// repair calls report with what it waits for. If it returns nil, the node emits no Stopped event,
// because another node has taken its place.
func StartIdle(cfg Config, repair func(ctx context.Context, report func(event.Reason)) error) *Node {
	cfg.Listeners = nil
	n := newNode(cfg)
	n.idle, n.m = true, member.NewIdle(n.cfg.Config, (*runtime)(n))
	n.emitDamage()
	n.spawn(n.loop)
	n.spawn(n.deliverEvents)
	n.spawn(func() {
		n.fail(cmp.Or(repair(n.ctx, func(r event.Reason) {
			if was := n.damage.waiting.Swap(&r); was == nil || was.Code != r.Code {
				n.log.Warn(r.Text, "reason", r.Code, "way_out", r.WayOut)
			}
		}), errReplaced))
	})
	go n.runOwned(n.end)
	return n
}
