package advice

import (
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
)

var diskAdvice = []adviceCase{
	{"SnapshotSending ReceivingSnapshot", "n1", func(w *world) { slowSnapshot(w); w.start("n5") }, steps{"wait": nil}},
	{"SnapshotReceiving", "n4", slowSnapshot, steps{"wait": nil}},
	{"SnapshotSendingLimited", "n1", func(w *world) {
		w.found("n1", "--snapshot-send-rate=4096")
		w.check(w.put("n1", "large", 1<<20))
		w.start("n4")
	}, steps{"a higher --snapshot-send-rate": starts("n1", "--snapshot-send-rate=100000000")}},
	{"SnapshotNotReceived", "n4", func(w *world) {
		slowSnapshot(w)
		w.awaitAdvice("SnapshotReceiving")
		w.block("n1", "n4")
	}, steps{"check the network": repairsNetwork}},
	{"SnapshotNotSent DiskFullSnapshot", "n1", func(w *world) {
		w.found("n1")
		w.start("n4")
		w.breakDisk("n4", "snap", diskFault{write: syscall.ENOSPC})
	}, steps{"free some space": repairsDisks}},
	{"SnapshotFailed", "n1", snapshotWith(diskFault{write: syscall.ENOSPC}), steps{"fix the cause": repairsDisks}},
	{"SnapshotSlow", "n1", snapshotWith(diskFault{delay: time.Hour}), steps{"check the storage": repairsDisks}},
	{"DiskStalled VoterStalled RepairDisk", "n1", logWith(diskFault{delay: time.Hour}), steps{
		"repair the disk of n3": repairsDisks,
	}},
	{"diskFirst DiskStalled", "n1", func(w *world) {
		logWith(diskFault{delay: time.Hour})(w)
		w.run("n1", "policy set dead-after=5s")
	}, steps{"check the storage": repairsDisks}},
	{"DiskWasFull", "n3", func(w *world) {
		logWith(diskFault{write: syscall.ENOSPC})(w)
		time.Sleep(5 * time.Second)
		repairsDisks(w)
	}, steps{"wait": nil}},
	{"DiskLow", "n1", func(w *world) { w.found("n1"); w.breakDisk("n1", "", diskFault{low: true}) }, steps{
		"free some space":         repairsDisks,
		"move its data directory": moveToOtherDisk,
	}},
	{"DiskReserve AlarmNoSpaceDisk", "n1", func(w *world) { w.found("n1"); w.breakDisk("n1", "", diskFault{short: true}) }, steps{
		"free some space": func(w *world) { repairsDisks(w); time.Sleep(time.Second) },
	}},
	{"DiskReserveSpared", "n3", func(w *world) { w.found(three); w.breakDisk("n3", "", diskFault{short: true}) }, steps{
		"free some space":         func(w *world) { repairsDisks(w); time.Sleep(time.Second) },
		"move its data directory": moveToOtherDisk,
	}},
	{"DiskReserveInodes", "n1", func(w *world) { w.found("n1"); w.breakDisk("n1", "", diskFault{fewInodes: true}) }, steps{
		"delete files of other programs": func(w *world) { repairsDisks(w); time.Sleep(time.Second) },
	}},
	{"NotServingExplained DiskStalled", "n3", logWith(diskFault{delay: time.Hour}), steps{"check the storage": repairsDisks}},
	{"NotServingExplained DiskFull", "n3", logWith(diskFault{write: syscall.ENOSPC}), steps{"free some space": repairsDisks}},
	{"NotServingNoCommits", "n1", func(w *world) {
		w.found(three)
		w.breakDisk("n2", "log", diskFault{delay: time.Hour})
		w.breakDisk("n3", "log", diskFault{delay: time.Hour})
		_ = w.put("n1", "key", 1) // it times out
	}, steps{"the voters that are down or can't write": repairsDisks}},
	{"DiskFullStopped", "n3", logWith(diskFault{sync: syscall.ENOSPC}), steps{"start it again": starts("n3")}},
	{"DiskFailed", "n3", logWith(diskFault{sync: syscall.EIO}), steps{
		"start the node again":                    starts("n3"),
		"move its data directory":                 moveToOtherDisk,
		"an empty data directory and --join-only": rejoins("n3"),
	}},
}

// slowSnapshotIn founds a cluster whose snapshots take about ten seconds to reach a host.
func slowSnapshotIn(w *world, founders, to string) {
	w.found(founders)
	w.check(w.put("n1", "large", 1<<20))
	w.firewall.slow("n1", to, 128<<10)
}

func slowSnapshot(w *world) {
	slowSnapshotIn(w, "n1", "n4")
	w.start("n4")
}

// snapshotWith makes n1 take a snapshot, for n4, on a faulty disk.
func snapshotWith(f diskFault) func(*world) {
	return func(w *world) { w.found("n1"); w.breakDisk("n1", "snap", f); w.start("n4") }
}

// logWith makes the follower n3 write its log to a faulty disk.
func logWith(f diskFault) func(*world) {
	return func(w *world) { w.found(three); w.breakDisk("n3", "log", f); w.check(w.put("n1", "key", 1)) }
}

func moveToOtherDisk(w *world) {
	w.stop(w.at)
	w.copy(w.at, "other-disk")
	w.start(w.at, "--data-dir="+w.path("other-disk"))
}

func repairsDisks(w *world) {
	for _, h := range w.hosts {
		h.disk.repair()
	}
}

// breakDisk applies a fault to the files of a host whose paths in the data directory begin
// with prefix.
func (w *world) breakDisk(name, prefix string, f diskFault) {
	f.prefix, f.repaired = w.path(name+"/"+prefix), make(chan struct{})
	w.host(name).disk.fault.Store(&f)
}

// diskFault describes what is wrong with a disk.
type diskFault struct {
	write, sync error         // results of these operations
	delay       time.Duration // of each sync
	low         bool          // the disk is almost full
	short       bool          // the disk has less free space than the reserve
	fewInodes   bool          // the disk has fewer free inodes than the reserve

	prefix   string
	repaired chan struct{}
}

// faultyDisk is the real file system with a fault that tests can set. To save time, it never
// syncs.
type faultyDisk struct {
	fsys.FS
	fault atomic.Pointer[diskFault]
}

func (d *faultyDisk) repair() {
	if f := d.fault.Swap(nil); f != nil {
		close(f.repaired)
	}
}

func (d *faultyDisk) faultOf(name string) diskFault {
	if f := d.fault.Load(); f != nil && strings.HasPrefix(name, f.prefix) {
		return *f
	}
	return diskFault{}
}

func (d *faultyDisk) Usage(name string) (fsys.Usage, error) {
	if d.faultOf(name + "/").short {
		return fsys.Usage{Free: 50 << 20, Total: 100 << 30}, nil
	}
	if d.faultOf(name + "/").fewInodes {
		return fsys.Usage{Free: 50 << 30, Total: 100 << 30, FreeInodes: 1, Inodes: 1 << 20}, nil
	}
	if d.faultOf(name).low {
		return fsys.Usage{Free: 500 << 20, Total: 100 << 30}, nil
	}
	return fsys.Usage{Free: 50 << 30, Total: 100 << 30}, nil
}

func (d *faultyDisk) Create(name string) (fsys.File, error)  { return d.open(d.FS.Create, name) }
func (d *faultyDisk) OpenDir(name string) (fsys.File, error) { return d.open(d.FS.OpenDir, name) }
func (d *faultyDisk) OpenReadWrite(name string) (fsys.File, error) {
	return d.open(d.FS.OpenReadWrite, name)
}

func (d *faultyDisk) open(open func(string) (fsys.File, error), name string) (fsys.File, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	return faultyFile{f, d, name}, nil
}

type faultyFile struct {
	fsys.File
	disk *faultyDisk
	name string
}

func (f faultyFile) Write(b []byte) (int, error) {
	if err := f.disk.faultOf(f.name).write; err != nil {
		return 0, &fs.PathError{Op: "write", Path: f.name, Err: err}
	}
	return f.File.Write(b)
}

func (f faultyFile) WriteAt(b []byte, offset int64) (int, error) {
	if err := f.disk.faultOf(f.name).write; err != nil {
		return 0, &fs.PathError{Op: "write", Path: f.name, Err: err}
	}
	return f.File.WriteAt(b, offset)
}

func (f faultyFile) SyncData() error { return f.Sync() }

func (f faultyFile) Sync() error {
	fault := f.disk.faultOf(f.name)
	if fault.delay > 0 {
		select {
		case <-time.After(fault.delay):
		case <-fault.repaired:
		}
	}
	if fault.sync != nil {
		return &fs.PathError{Op: "sync", Path: f.name, Err: fault.sync}
	}
	return nil
}
