package datadir

import (
	"errors"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// Wherever the process is killed, no node starts on a part of the files, and a second call leaves
// the whole node in the subdirectory.
func TestRetireKilledAtEveryStep(t *testing.T) {
	depth.NoRace(t)
	fs := crashfs.New()
	d := open(t, fs, "a")
	old := d.Identity().Incarnation
	if err := errors.Join(d.SaveState(state{7}), fs.WriteFile(path+"/config", nil), fsys.SyncDir(fs, path)); err != nil {
		t.Fatal(err)
	}
	if _, err := Retire(fs, path, "old", false); !errors.Is(err, ErrInUse) {
		t.Fatalf("while the node runs: %v", err)
	}
	_ = d.Close()
	var disks []*crashfs.FS
	fs.SetHook(func(crashfs.Op) error {
		disks = append(disks, fs.Kill(), fs.Crash(crashfs.None, 1))
		return nil
	})
	if moved, err := Retire(fs, path, "old", false); !moved || err != nil {
		t.Fatal(moved, err)
	}
	isOldNode := func(d *Dir) bool {
		var s state
		_, err := d.LoadState(&s)
		return err == nil && s.Ballot == 7 && d.Identity().Incarnation == old
	}
	for i, disk := range append(disks, fs.Crash(crashfs.None, 1)) {
		_, notMoved := disk.Stat(path + "/old")
		if d, err := Open(path, Options{FS: disk.Kill()}); err == nil && notMoved != nil && !isOldNode(d) {
			t.Errorf("step %d: a node starts on\n%s", i, disk)
		}
		if _, err := Retire(disk, path, "old", false); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		if d, err := Open(path+"/old", Options{FS: disk}); err != nil || !isOldNode(d) {
			t.Errorf("step %d: the old node is not whole: %v\n%s", i, err, disk)
		}
		if _, err := disk.Stat(path + "/config"); err != nil || open(t, disk, "b").Identity().Incarnation == old {
			t.Errorf("step %d: want a new node beside the unrelated file: %v\n%s", i, err, disk)
		}
	}
}

// A restore in place moves the node away first. Whichever step fails, the old node starts, or none.
func TestNoNewNodeStartsAfterRetireForARestore(t *testing.T) {
	for at, reached := 1, true; reached; at++ {
		fs := crashfs.New()
		d := open(t, fs, "a")
		old := d.Identity().Incarnation
		if err := errors.Join(d.SaveState(state{7}), d.Close()); err != nil {
			t.Fatal(err)
		}
		n := 0
		var disks []*crashfs.FS
		fs.SetHook(func(crashfs.Op) error {
			if n++; n != at {
				return nil
			}
			disks = append(disks, fs.Kill(), fs.Crash(crashfs.None, 1))
			return syscall.ENOSPC
		})
		_, _ = Retire(fs, path, "old", true)
		fs.SetHook(nil)
		reached = n >= at
		for _, disk := range append(disks, fs.Kill()) {
			d, err := Open(path, Options{FS: disk})
			if err == nil && (d.Identity().Incarnation != old || isStaging(disk, path+"/assembling")) {
				t.Errorf("step %d: a node starts on\n%s", at, disk)
			} else if err != nil && !errors.Is(err, ErrAssembling) {
				t.Errorf("step %d: %v", at, err)
			}
		}
	}
}
