package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// smallDisk mounts a file system of size MiB, puts m's data directory on it, and returns
// the mount point.
func smallDisk(t *testing.T, m *member, size int) (disk string) {
	t.Helper()
	needRoot(t, "mount")
	disk = t.TempDir()
	run(t, "mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm", size), "tmpfs", disk)
	t.Cleanup(func() {
		m.Kill()
		run(t, "umount", disk)
	})
	m.Dir = filepath.Join(disk, m.Name)
	return disk
}

// A joining node warns of low disk space and refuses a snapshot that doesn't fit; both
// sides report the refusal. Then the disk fills up during the transfer of a larger
// snapshot, and the node refuses the snapshot or exits. In both cases the node keeps its
// data and continues once there is space.
func TestDiskFullDuringSnapshotInstall(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	n1 := newMember(t, "n1", "--single")
	n2 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer)
	disk := smallDisk(t, n2, 40)
	n1.start("--snapshot-log-bytes", "2097152", "--snapshot-send-rate", "8388608")
	ready(t, n1)
	c := dial(t, n1)
	put(t, c, "first", "kept")
	put16 := func(label string) {
		for i := range 64 {
			put(t, c, fmt.Sprint(label, i), randomText(256<<10))
		}
	}
	put16("a")

	fill := filepath.Join(disk, "fill")
	occupy := func(mib int) {
		t.Helper()
		if err := os.WriteFile(fill, make([]byte, mib<<20), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	room := func() {
		t.Helper()
		if err := os.Remove(fill); err != nil {
			t.Fatal(err)
		}
		run(t, "mount", "-o", "remount,size=240m", disk)
	}

	occupy(30)
	n2.start()
	eventually(t, "n2 says that its disk is full", func() bool { return strings.Contains(n2.why(), "disk_full") })
	eventually(t, "n1 says that n2 did not take the snapshot", func() bool { return strings.Contains(n1.why(), "snapshot_not_sent") })
	if s, err := n2.status(); err != nil || s.Applied > 0 {
		t.Fatalf("n2 applied %d, %v: it has an image for which there was no room", s.Applied, err)
	}
	room()
	ready(t, n2)
	same(t, n1, n2)
	n2.expectBlobFiles(true)

	// It is behind, its log is compacted away, and there is room for little.
	if code := n2.term(); code != 0 {
		t.Fatalf("n2 ended with %d", code)
	}
	put16("b")
	put16("c")
	occupy(freeMiB(t, disk) - 4)
	n2.start()
	eventually(t, "n2 refuses the image, or has stopped", func() bool {
		return !n2.Running() || strings.Contains(n2.why(), "disk_full")
	})
	stopped := !n2.Running()
	if stopped && n2.exit() != exitDisk {
		t.Fatalf("n2 ended with %d, want %d", n2.exit(), exitDisk)
	}
	if !stopped {
		out, code := muster(t, "get", "--serializable", "first", "--endpoint", n2.Client)
		if code != 0 || !strings.Contains(out, "kept") {
			t.Fatalf("n2 has lost what it had: code %d\n%s", code, out)
		}
		if why := n2.why(); !strings.Contains(why, "disk_low") && !strings.Contains(why, "disk_reserve") {
			t.Errorf("it doesn't say that its disk is almost full:\n%s", why)
		}
	}
	t.Logf("n2 stopped: %v", stopped)
	room()
	if stopped {
		n2.start()
	}
	ready(t, n2)
	same(t, n1, n2)
}

// TestDiskFull: a member whose disk is almost full refuses puts and says why, reads go
// on, and so do writes as soon as there is room. Nothing that was acknowledged is lost.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	m := newMember(t, "n1", "--single")
	disk := smallDisk(t, m, 24)
	m.start()
	ready(t, m)
	c := dial(t, m)
	put(t, c, "first", "kept")
	l := newLoad(t, 4, m)
	fill := filepath.Join(disk, "fill")
	if err := os.WriteFile(fill, make([]byte, (freeMiB(t, disk)-2)<<20), 0o644); err != nil {
		t.Fatal(err)
	}
	n := 0
	eventually(t, "puts are refused", func() bool {
		n++
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Put(ctx, fmt.Sprint("big/", n), randomText(256<<10))
		return err != nil && strings.Contains(err.Error(), "database space exceeded")
	})
	says(t, "disk_reserve", m)
	if out, code := muster(t, "get", "--serializable", "first", "--endpoint", m.Client); code != 0 || !strings.Contains(out, "kept") {
		t.Errorf("read on a full disk: code %d\n%s", code, out)
	}
	if err := os.Remove(fill); err != nil {
		t.Fatal(err)
	}
	eventually(t, "writes go on", func() bool { return tryPut(c, "later", "taken") })
	l.end()
	l.check(c)
	eventually(t, "why no longer says that the disk is full", func() bool { return !strings.Contains(m.why(), "disk_") })

	// A full disk doesn't keep it from stopping. Without its reserve files, it can't start.
	fill = fillDisk(t, disk)
	if code := m.term(); code != 0 {
		t.Errorf("told to stop, it ended with %d", code)
	}
	if err := os.RemoveAll(filepath.Join(m.Dir, "reserve")); err != nil {
		t.Fatal(err)
	}
	if f, err := os.OpenFile(filepath.Join(disk, "rest"), os.O_CREATE|os.O_WRONLY, 0o644); err == nil {
		for err == nil {
			_, err = f.Write(make([]byte, 4096))
		}
		_ = f.Close()
	}
	m.start()
	if code := m.exit(); code != exitDisk {
		t.Errorf("started on a full disk, it ended with %d, want %d", code, exitDisk)
	}
	if s := m.Output(); !strings.Contains(s, "no space left") || strings.Contains(s, "goroutine ") {
		t.Errorf("it does not say why it stopped, or says too much:\n%s", s)
	}
	if err := os.Remove(filepath.Join(disk, "rest")); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(fill); err != nil {
		t.Fatal(err)
	}
	m.start()
	ready(t, m)
	l.check(dial(t, m))
}

// freeMiB returns the free space of dir's file system, in MiB.
func freeMiB(t *testing.T, dir string) int {
	t.Helper()
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		t.Fatal(err)
	}
	return int(s.Bavail * uint64(s.Bsize) >> 20)
}

// TestLeaderOnAFullDisk: another member leads, and the cluster takes writes. With
// room the member catches up by itself.
func TestLeaderOnAFullDisk(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	n1 := newMember(t, "n1", "--single")
	disk := smallDisk(t, n1, 24)
	n1.start()
	ready(t, n1)
	n2 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer)
	n3 := newMember(t, "n3", "--join-only", "--seeds", n1.Peer)
	n2.start()
	n3.start()
	ready(t, n2, n3)
	voters := func() (n int) {
		s, err := n1.status()
		if err != nil {
			return 0
		}
		for _, m := range s.Members {
			if m.Role == cluster.Voter {
				n++
			}
		}
		return n
	}
	eventually(t, "all three vote", func() bool { return voters() == 3 })
	fill := filepath.Join(disk, "fill")
	if err := os.WriteFile(fill, make([]byte, (freeMiB(t, disk)-1)<<20), 0o644); err != nil {
		t.Fatal(err)
	}
	full, err := n1.status()
	if err != nil {
		t.Fatal(err)
	}
	c := dial(t, n2)
	n := 0
	eventually(t, "n1 says that its disk is full, and another member leads", func() bool {
		n++
		tryPut(c, fmt.Sprint("big/", n), randomText(256<<10))
		s, err := n2.status()
		return err == nil && s.Leader != 0 && s.Leader != full.Self.ID && strings.Contains(n1.why(), "disk_")
	})
	eventually(t, "the others go on", func() bool { return tryPut(c, "more", "taken") })
	if err := os.Remove(fill); err != nil {
		t.Fatal(err)
	}
	eventually(t, "n1 takes writes again", func() bool { return tryPut(dial(t, n1), "last", "taken") })
	same(t, n1, n2)
	same(t, n1, n3)
}

// TestSaveAndRestoreOnAFullDisk: both fail, say why, and leave nothing behind.
func TestSaveAndRestoreOnAFullDisk(t *testing.T) {
	t.Parallel()
	n1 := startSingle(t, "n1")
	ready(t, n1)
	c := dial(t, n1)
	for i := range 12 {
		put(t, c, fmt.Sprint("k", i), randomText(256<<10))
	}
	file := filepath.Join(t.TempDir(), "saved")
	if out, code := muster(t, "snapshot", "save", file, "--endpoint", n1.Client); code != 0 {
		t.Fatalf("save: code %d\n%s", code, out)
	}
	disk := smallDisk(t, newMember(t, "n2"), 2)
	for _, args := range [][]string{
		{"snapshot", "save", filepath.Join(disk, "saved"), "--endpoint", n1.Client},
		{"restore", file, "--data-dir", filepath.Join(disk, "n2"), "--name", "n2", "--cluster", "other"},
	} {
		if out, code := muster(t, args...); code == 0 || !strings.Contains(out, "no space left") {
			t.Errorf("%s: code %d\n%s", args[0], code, out)
		}
		if free := freeMiB(t, disk); free < 1 {
			t.Errorf("%s left %d MiB free of 2", args[0], free)
		}
	}
}
