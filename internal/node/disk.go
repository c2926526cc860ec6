package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// diskInterval is the time between two checks of the free space.
const diskInterval = 5 * time.Second

// watchDisk checks the free space regularly until the node ends.
func (n *Node) watchDisk() {
	n.checkDisk()
	for wait.Sleep(n.ctx, diskInterval) == nil {
		n.checkDisk()
	}
}

// checkDisk emits an event when the free space becomes low, and when it no longer is. Less than
// 1 GiB is low, or less than 5% on a disk smaller than 20 GiB. An operator then has time to act
// before the disk is full.
func (n *Node) checkDisk() {
	free, total, err := n.cfg.DiskSpace()
	if err != nil {
		return // a write will fail if the disk is full
	}
	e := event.DiskSpace{Dir: n.cfg.Dir.Path(), Free: free, Total: total, Low: free < min(total/20, 1<<30)}
	var low *event.DiskSpace
	if e.Low {
		low = &e
	}
	if wasLow := n.diskLow.Swap(low) != nil; wasLow != e.Low {
		n.emit(e)
	}
}

// waitWhenFull makes the log and the data directory wait while the disk is full. When the node
// has to stop, all waits end, also those of the state machine.
func (n *Node) waitWhenFull() {
	machine, _ := n.cfg.Disk.Machine.(statemachine.Waiter)
	context.AfterFunc(n.ctx, func() {
		n.cfg.Room.Close()
		if machine != nil {
			machine.Interrupt()
		}
	})
	n.cfg.Room.Begin()
	n.spawn(n.logDiskFull)
}

// diskFull returns the error of a write that waits because the disk is full, or nil if no write
// waits.
func (n *Node) diskFull() error {
	if _, cause := n.cfg.Room.Full(); cause != nil {
		return cause
	}
	if machine, ok := n.cfg.Disk.Machine.(statemachine.Waiter); ok {
		return machine.WaitsForRoom()
	}
	return nil
}

// logDiskFull logs when writes begin to wait for space on the disk, and when they continue.
func (n *Node) logDiskFull() {
	var was error
	for {
		changed, full := n.cfg.Room.Full()
		switch {
		case full != nil:
			n.log.Error("the disk is full: no writes until there is room", "err", full)
		case was != nil:
			n.log.Info("there is room on the disk again: writes go on")
		}
		was = full
		select {
		case <-changed:
		case <-n.ctx.Done():
			return
		}
	}
}

// DiskSpace measures the free and the total space for the data directory, in bytes.
func (n *Node) DiskSpace() (free, total int64, err error) { return n.cfg.DiskSpace() }
