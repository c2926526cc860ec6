package virtual

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// expectFormat puts a large value through each host. It checks that the command is compressed, and that the host has
// blob files only with format 2.
func expectFormat(t *testing.T, format int, hosts ...*servertest.Host) {
	t.Helper()
	for _, h := range hosts {
		value := bytes.Repeat([]byte("value"), 60_000) // more than a memtable holds
		var plain atomic.Bool
		h.SetCommandHook(func(command []byte) []byte {
			plain.CompareAndSwap(false, bytes.Contains(command, value))
			return command
		})
		_, err := pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("probe"), Value: value})
		check(t, err)
		time.Sleep(time.Second)
		if plain.Load() || h.HasBlobFile() != (format == 2) {
			t.Fatalf("%s: compressed command: %t, blob file: %t; want format %d", h.Name, !plain.Load(), h.HasBlobFile(), format)
		}
	}
}

func requiresFormat2(h *servertest.Host) bool {
	return h.Server().Status().Features.Has("store-format-2")
}

func restartWithFormat(t *testing.T, c *servertest.Cluster, format int, h *servertest.Host) {
	h.Config.StoreFormat = format
	start(t, restarted(h))
	c.WaitReady(h)
}

func TestEachMemberChoosesItsStoreFormat(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		restartWithFormat(t, c, 1, hosts[2])
		hosts[2].Kill() // blob files need no consent of the other members
		expectFormat(t, 2, hosts[:2]...)
		start(t, hosts[2])
		c.WaitReady(hosts[2])
		expectFormat(t, 1, hosts[2])
		restartWithFormat(t, c, 0, hosts[2])
		expectFormat(t, 2, hosts[2])
		if requiresFormat2(hosts[0]) {
			t.Error("the cluster requires store format 2, with which a member of release 0.6.0 would ignore --store-format=1")
		}
	})
}

func TestRecordedFormat1HoldsUnlessTheSettingIs2(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		check(t, fsys.WriteFile(h.Disk(), servertest.DataDir+"/keeps-format-1", func(fsys.File) error { return nil }))
		restartWithFormat(t, c, 0, h)
		expectFormat(t, 1, h)
		restartWithFormat(t, c, 2, h)
		expectFormat(t, 2, h)
	})
}

// saveWithFormat2 returns a snapshot file of a cluster with store format 2, which has the key "probe".
func saveWithFormat2(t *testing.T, c *servertest.Cluster, format snapshot.Format) []byte {
	const path = servertest.SharedDir + "/saved"
	h := c.Found(1, nil)[0]
	defer h.Kill()
	expectFormat(t, 2, h)
	_, err := (&snapshot.Download{Conn: h.Conn(), Format: format}).SaveAs(h.Context(), path, path)
	check(t, err)
	file, err := fsys.ReadFile(c.Shared, path)
	check(t, err)
	return file
}

func restoreFile(t *testing.T, file []byte, hosts ...*servertest.Host) {
	for _, h := range hosts {
		from := restore.Snapshot{File: bytes.NewReader(file)}
		_, err := restore.Run(h.Context(), from, servertest.DataDir, restore.Options{Name: h.Name})
		check(t, err)
	}
}

// A snapshot in etcd's format is the way to get rid of all blob files. A native one contains them, but the restored
// cluster requires no feature for them.
func TestRestoreWithFormat1(t *testing.T) {
	depth.NoRace(t)
	for format, blobFiles := range map[snapshot.Format]bool{snapshot.Native: true, snapshot.Etcd: false} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			file := saveWithFormat2(t, c, format)
			hosts := c.AddFounders(3)
			restoreFile(t, file, hosts[:2]...) // the third starts empty
			for _, h := range hosts {
				h.Config.StoreFormat = 1
			}
			start(t, hosts...)
			c.WaitReady(hosts...)
			for _, h := range hosts {
				if n, err := count(t, h, "probe"); n != 1 || h.HasBlobFile() != blobFiles || requiresFormat2(h) {
					t.Errorf("%s: %d keys (%v), blob file: %t, feature: %t; want 1 key, %t and false",
						h.Name, n, err, h.HasBlobFile(), requiresFormat2(h), blobFiles)
				}
			}
		})
	}
}
