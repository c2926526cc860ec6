package server_test

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// refuseLinks gives a host a file system without hard links.
func refuseLinks(h *servertest.Host, errno syscall.Errno) {
	h.SetDiskHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.Link {
			return errno
		}
		return nil
	})
}

// The logs are shorter than the history, so after the power loss, the members depend on the copied tables.
func TestClusterRunsWithoutHardLinks(t *testing.T) {
	const keys = 60
	for _, errno := range []syscall.Errno{syscall.EPERM, syscall.ENOTSUP} {
		t.Run(errno.Error(), func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				hosts := c.Found(3, func(h *servertest.Host) {
					h.Config.Node.SnapshotLogBytes = 10_000
					refuseLinks(h, errno)
				})
				leader, behind := c.Leader(), c.Followers()[0]
				behind.Stop()
				client := etcdClientOf(t, c, leader)
				for i := range keys {
					if _, err := client.Put(t.Context(), fmt.Sprint("key", i), strings.Repeat("v", 5000)); err != nil {
						t.Fatal(err)
					}
					time.Sleep(100 * time.Millisecond)
				}
				if first := leader.Server().Status().First; first < keys/2 {
					t.Fatalf("the log still begins at entry %d", first)
				}
				behind.Launch() // it receives a snapshot
				c.WaitReady(behind)
				for _, h := range hosts {
					h.PowerOff(crashfs.None)
				}
				for _, h := range hosts {
					h.Launch()
				}
				c.WaitReady(hosts...)
				for _, h := range hosts {
					r, err := etcdClientOf(t, c, h).Get(t.Context(), "key", clientv3.WithPrefix())
					if err != nil || len(r.Kvs) != keys {
						t.Errorf("%s lacks keys after the power loss: %v", h.Name, err)
					}
				}
			})
		})
	}
}
