package server_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// putVersion puts a value, and returns its revision.
func putVersion(t *testing.T, h *servertest.Host, value string) int64 {
	t.Helper()
	resp, err := pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: []byte(value)})
	if err != nil {
		t.Fatal(err)
	}
	return resp.Header.Revision
}

// wantRestored starts h as a cluster of one, and checks the value that putVersion has written.
func wantRestored(t *testing.T, c *servertest.Cluster, h *servertest.Host, value string) {
	t.Helper()
	h.Config.Node.Seeds, h.Config.Node.JoinOnly = nil, false
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	c.WaitReady(h)
	resp, err := pb.NewKVClient(h.Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
	if err != nil || len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != value {
		t.Fatalf("got %v, %v; want the value %q", resp, err, value)
	}
	if _, err := os.Stat(servertest.DataDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the data directory is on the real disk: %v", err)
	}
}

func TestBackupsAreOnTheFileSystemOfTheConfig(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h, where := c.Found(3, nil)[0], target.Config{Location: servertest.SharedDir + "/backups"}
		client := backups.Client{Admin: h.Admin()}
		if _, err := client.Change(t.Context(), backups.Change{Config: where, MaxLoss: "1s"}); err != nil {
			t.Fatal(err)
		}
		eventually.True(t, "a full backup is verified", func() bool {
			st, err := client.Status(t.Context())
			return err == nil && st.LastFull != nil
		})
		revision, last := putVersion(t, h, "wanted"), putVersion(t, h, "later")
		eventually.True(t, "the changes are shipped", func() bool {
			st, err := client.Status(t.Context())
			return err == nil && st.Shipped != nil && st.Shipped.Revision == last
		})

		restored := c.Add()
		ctx := restored.Context()
		dir, err := target.Open(ctx, where, target.Options{FS: fsys.FromContext(ctx)})
		if err != nil {
			t.Fatal(err)
		}
		series, err := archive.FindSeries(ctx, dir)
		if err != nil || len(series) != 1 {
			t.Fatalf("got %v, %v; want one series", series, err)
		}
		opt := restore.Options{Name: restored.Name, BumpRevision: new(int64)}
		from := restore.Backups{Target: dir, Series: series[0], At: archive.Moment{Revision: revision}}
		if _, err := restore.Run(ctx, from, servertest.DataDir, opt); err != nil {
			t.Fatal(err)
		}
		wantRestored(t, c, restored, "wanted")
	})
}

func TestSnapshotsAreOnTheFileSystemOfTheContext(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		putVersion(t, h, "saved")
		var file bytes.Buffer
		if _, err := (&snapshot.Download{Conn: h.Conn()}).Stream(t.Context(), &file); err != nil {
			t.Fatal(err)
		}
		restored := c.Add()
		opt := restore.Options{Name: restored.Name}
		if _, err := restore.Run(restored.Context(), restore.Snapshot{File: &file}, servertest.DataDir, opt); err != nil {
			t.Fatal(err)
		}
		wantRestored(t, c, restored, "saved")
	})
}

func TestAuditLogAndCertificateAreOnTheFileSystemOfTheConfig(t *testing.T) {
	const log = servertest.DataDir + "/audit.log"
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) { h.Config.Audit.File, h.Config.TLS.Auto = log, true })[0]
		conn := c.Dial(h.ClientAddr(), &tls.Config{InsecureSkipVerify: true})
		if _, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("audited")}); err != nil {
			t.Fatal(err)
		}
		eventually.True(t, "the put is appended to the audit log", func() bool {
			text, _ := fsys.ReadFile(h.Disk(), log)
			return strings.Contains(string(text), "AuditStarted") && strings.Contains(string(text), "audited")
		})
		if _, err := h.Disk().Stat(servertest.DataDir + "/client-tls/key.pem"); err != nil {
			t.Error(err)
		}
	})
}
