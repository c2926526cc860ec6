package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/internal/wait"
)

// diskInterval is the time between two checks of the free space.
const diskInterval = 5 * time.Second

// diskMonitor reports a disk that is nearly full, and makes writes wait while the disk is full.
type diskMonitor struct {
	live    *live.State
	space   func() (free, total int64, err error) // see Config.DiskSpace
	room    *fsys.Room
	machine storehooks.Waiter // nil if the state machine can't wait for room
	emit    func(event.Event)

	low   atomic.Pointer[event.DiskSpace] // nil: there is enough free space
	freed stopwatch                       // time since the disk stopped being full
}

// watchSpace checks the free space for the directory dir regularly until the node ends.
func (d *diskMonitor) watchSpace(dir string) {
	d.checkSpace(dir)
	for wait.Tick(d.live.Context(), diskInterval) == nil {
		d.checkSpace(dir)
	}
}

// checkSpace emits an event when free disk space runs low or recovers, so that an operator can act before the disk
// fills. The threshold is 1 GiB or 5% of the disk, whichever is less.
func (d *diskMonitor) checkSpace(dir string) {
	free, total, err := d.space()
	if err != nil {
		return // a write will fail if the disk is full
	}
	e := event.DiskSpace{Dir: dir, Free: free, Total: total, Low: free < min(total/20, 1<<30)}
	var low *event.DiskSpace
	if e.Low {
		low = &e
	}
	if wasLow := d.low.Swap(low) != nil; wasLow != e.Low {
		d.emit(e)
	}
}

// waitWhenFull makes writes to the log and the data directory block while the disk is full. When the node has to stop,
// all blocked writes return, including those of the state machine.
func (d *diskMonitor) waitWhenFull() {
	context.AfterFunc(d.live.Context(), func() {
		d.room.Close()
		if d.machine != nil {
			d.machine.Interrupt()
		}
	})
	d.room.Begin()
	d.live.Go(d.logFull)
}

// full returns the error of a write that waits because the disk is full, or nil if no write
// waits.
func (d *diskMonitor) full() error {
	if _, cause := d.room.Full(); cause != nil {
		return cause
	}
	if d.machine != nil {
		return d.machine.WaitsForRoom()
	}
	return nil
}

// wasFull reports whether the disk was full so recently that it may count as stalled for that reason alone.
func (d *diskMonitor) wasFull() bool {
	return d.freed.began.Load() != nil && d.freed.elapsed() <= replica.RecoveryTime(d.live.ElectionTimeout)
}

// logFull logs when writes begin to wait for space on the disk, and when they continue.
func (d *diskMonitor) logFull() {
	var was error
	for {
		changed, full := d.room.Full()
		switch {
		case full != nil:
			d.live.Logger.Error("the disk is full: no writes until there is room", "err", full)
		case was != nil:
			d.freed.start()
			if low := d.low.Load(); low != nil {
				d.checkSpace(low.Dir) // the last result is outdated
			}
			d.live.Logger.Info("there is room on the disk again: writes go on")
		}
		was = full
		select {
		case <-changed:
		case <-d.live.Context().Done():
			return
		}
	}
}

// DiskSpace measures the free and the total space for the data directory, in bytes.
func (n *Node) DiskSpace() (free, total int64, err error) { return n.cfg.DiskSpace() }

// surroundings implements member.Config.Surroundings.
func (n *Node) surroundings() (s member.Surroundings) {
	if free, total, err := n.cfg.DiskSpace(); err == nil {
		s.Free, s.Total = free, total
	}
	for _, p := range n.tr.Peers() {
		if p.Refusal != nil && p.Refusal.Code == wire.RefusedRepairing {
			s.Repairing = append(s.Repairing, p.ID)
		}
	}
	return s
}
