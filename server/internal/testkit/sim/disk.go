package sim

import (
	"errors"
	"math/rand/v2"
	"syscall"

	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// diskFaults are the faults of a node's disk.
type diskFaults struct {
	node    *node
	slow    instant // added to the time of each write of the log
	stalled bool    // writes of the log don't return
	full    bool    // writes fail with ENOSPC
	failing bool    // the next sync or write fails with EIO, later ones succeed
	onSync  bool    // only a sync fails
	cut     int     // number of disk operations until the power fails; 0 means never
	mode    crashfs.Mode
	seed    uint64
	also    func() // nil, or called when the power fails
}

var (
	errPower = errors.New("the power is gone")
	errIO    = &faultError{syscall.EIO}
	errFull  = &faultError{syscall.ENOSPC}
)

// faultError is an error caused by a simulated fault.
type faultError struct{ errno syscall.Errno }

func (e *faultError) Error() string { return e.errno.Error() }
func (e *faultError) Unwrap() error { return e.errno }

// faulted reports whether err was caused by a simulated fault.
func (d *diskFaults) faulted(err error) bool {
	var f *faultError
	return errors.As(err, &f) || errors.Is(err, errPower)
}

// latency returns how long the next write of the log takes.
func (d *diskFaults) latency() instant {
	w := d.node.w
	return millisecond/2 + w.jitter(2*millisecond) + d.slow + w.jitter(d.slow)
}

// attach makes the disk's faults apply to a process.
func (d *diskFaults) attach(p *process) {
	d.node.fs.SetHook(func(op crashfs.Op) error { return d.operation(p, op) })
}

func (d *diskFaults) operation(p *process, op crashfs.Op) error {
	if p.afterCrash != nil || p.dead {
		return errPower
	}
	if d.cut > 0 {
		if d.cut--; d.cut == 0 {
			p.afterCrash = d.node.fs.Crash(d.mode, d.seed)
			d.node.w.saw(powerInOperation)
			if d.also != nil {
				d.node.w.after(0, "power", d.also)
			}
			return errPower
		}
	}
	syncs := op.Kind == crashfs.Sync || op.Kind == crashfs.SyncData
	switch {
	case d.full && (op.Kind == crashfs.Write || op.Kind == crashfs.Create || op.Kind == crashfs.Mkdir):
		d.node.w.saw(diskFull)
		return errFull
	case d.failing && (syncs || op.Kind == crashfs.Write && !d.onSync):
		d.failing = false
		d.node.w.saw(diskFailed)
		if op.Kind == crashfs.Write {
			return &crashfs.ShortWrite{N: rand.New(rand.NewPCG(d.seed, 5)).IntN(op.Len + 1), Err: errIO}
		}
		return errIO
	}
	return nil
}
