package member

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// TestRemovedOnFullDisk checks that a removed member ends at once with ErrRemoved,
// even if the disk has no space to record the removal.
func TestRemovedOnFullDisk(t *testing.T) {
	fs, room := crashfs.New(), fsys.NewRoom()
	dir, err := datadir.Open("/d", datadir.Options{FS: fs, Name: "n1", Room: room})
	must(t, err)
	room.Begin()
	defer time.AfterFunc(5*time.Second, room.Close).Stop() // a member that waits fails the test
	fs.SetHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.Write {
			return syscall.ENOSPC
		}
		return nil
	})
	s := &shell{}
	m := newMember(t, s)
	m.disk.State = dir
	m.Left(7)
	if !errors.Is(s.failed, ErrRemoved) {
		t.Errorf("the member ended with %v, want %v", s.failed, ErrRemoved)
	}
	if !room.Active() {
		t.Error("the member waited for space")
	}
}
