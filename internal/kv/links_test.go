package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/statemachine"
)

// linklessFS has no hard links. Creating a table in a snapshot waits until resume is closed.
type linklessFS struct {
	vfs.FS
	resume chan struct{}
}

func (linklessFS) Link(_, _ string) error { return syscall.EPERM }

func (fs linklessFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(name, "snapshot") && strings.HasSuffix(name, ".sst") {
		<-fs.resume
	}
	return fs.FS.Create(name, c)
}

func TestCommandsAreAppliedWhileASnapshotIsCopied(t *testing.T) {
	disk := linklessFS{vfs.NewMem(), make(chan struct{})}
	s := New(Options{FS: disk})
	if err := disk.MkdirAll("store", 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Open("store"); err != nil || !s.CopiesFiles() {
		t.Fatalf("Open returned %v; CopiesFiles is %v", err, s.CopiesFiles())
	}
	defer s.Close()
	write := func(index uint64) {
		cmd, encodeErr := Encode(&pb.PutRequest{Key: fmt.Append(nil, index)})
		_, err := s.Apply(index, []statemachine.Entry{{Index: index, Command: cmd}})
		if err := errors.Join(encodeErr, err, s.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	write(2)
	finish, err := s.BeginCheckpoint("snapshot")
	if err != nil {
		t.Fatal(err)
	}
	write(3)
	err = s.Reclaim(context.Background()) // replaces the table that the snapshot still needs
	close(disk.resume)
	if err := errors.Join(err, finish(t.Context())); err != nil {
		t.Fatal(err)
	}
	if info, err := InspectSnapshot(t.Context(), disk, "snapshot"); err != nil || info.Applied != 2 || info.Keys != 1 {
		t.Errorf("the snapshot has %+v, %v; want the state at index 2", info, err)
	}
}
