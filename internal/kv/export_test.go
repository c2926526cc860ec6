package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// exportFile exports a store and returns the path of the file.
func exportFile(t *testing.T, s *Store) string {
	t.Helper()
	e, err := s.Export(t.Context(), etcdsnap.Note{}, func(int) {})
	must(t, err)
	b, err := io.ReadAll(e)
	must(t, err)
	must(t, e.Close())
	path := filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(path, b, 0o600))
	return path
}

// importFile returns a new store with the content of a file.
func importFile(t *testing.T, path string, opt FoundingOptions) *driver {
	t.Helper()
	dir := t.TempDir()
	must(t, Import(t.Context(), path, dir, false, func(int) {}))
	index, err := PrepareFounding(vfs.Default, dir, opt)
	must(t, err)
	d := &driver{TB: t, Store: New(smallOptions(vfs.Default)), index: index}
	_, err = d.Open(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	must(t, d.Restore(dir, index))
	return d
}

// describeExport returns the state and all changes in an export of the store.
func describeExport(t *testing.T, s *Store) string {
	t.Helper()
	f, err := etcdsnap.Open(t.Context(), exportFile(t, s))
	must(t, err)
	changes, err := f.Changes(etcdsnap.Position{}, 1<<30)
	must(t, err)
	out := fmt.Sprintln(f.State)
	for _, c := range changes {
		out += fmt.Sprintln(c.Position(), c.KeyValue)
	}
	return out
}

// An imported store must also behave like the original in later writes and purges.
func TestImportedStoreFollowsTheModel(t *testing.T) {
	depth.NoRace(t)
	for seed := range uint64(depth.Share(8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, seed)
			for range 80 {
				w.write()
			}
			imported := importFile(t, exportFile(t, w.s), FoundingOptions{KeepAlarms: true}).Store
			w.checkKeysHash(imported)
			imported.checkInvariants(t)
			must(t, imported.Purged(t.Context()))
			if got, want := describeExport(t, imported), describeExport(t, w.s); got != want {
				t.Fatalf("the imported store exports\n%s\nwant\n%s", got, want)
			}
			must(t, w.s.Close())
			w.s = imported
			for range 80 {
				w.read()
				w.write()
				must(t, imported.Purged(t.Context()))
			}
			w.checkLeases()
		})
	}
}

func TestExportKeepsBumpedRevisionAndAlarms(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	d.do(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
	bumped := importFile(t, exportFile(t, d.Store), FoundingOptions{BumpRevision: 100, KeepAlarms: true})
	again := importFile(t, exportFile(t, bumped.Store), FoundingOptions{KeepAlarms: true})
	if rev, _ := again.Revision(); rev != 102 || len(again.Alarms()) != 1 {
		t.Errorf("revision %d and alarms %v, want 102 and NOSPACE", rev, again.Alarms())
	}
	again.expect(all(), "a=1@2.2.1", false, 1)
}

func TestExportIsTheSameWithAnyFreeSpace(t *testing.T) {
	depth.NoRace(t)
	d := newDriver(t)
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, writes := range []int{0, 1, 30, 1500} {
		for range writes {
			if key := fmt.Sprint("key\x00", rnd.IntN(400)); rnd.IntN(20) == 0 {
				d.do(&pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(key + "z")})
			} else {
				d.do(&pb.PutRequest{Key: []byte(key), Value: make([]byte, []int{0, 10, 200, 5000}[rnd.IntN(4)])})
			}
		}
		if writes > 1 {
			d.compactAllBut(int64(writes / 2))
		}
		want, err := os.ReadFile(exportFile(t, d.Store))
		must(t, err)
		for _, c := range []struct {
			free, failAt int64
			memory       int
		}{
			{free: 1 << 30, memory: 1 << 20},
			{free: 1 << 30, memory: 1 << 20, failAt: 10_000}, // the disk fills up meanwhile
			{free: 300_000, memory: 1 << 20},
			{free: 1, memory: 1 << 20},
			{free: 1, memory: 2000},
		} {
			disk := crashfs.New()
			must(t, disk.MkdirAll("/tmp", 0o700))
			disk.SetCapacity(crashfs.Capacity{Bytes: c.free})
			disk.SetHook(func(op crashfs.Op) error {
				if c.failAt > 0 && op.Offset > c.failAt {
					return syscall.ENOSPC
				}
				return nil
			})
			scratch := bulk.Scratch{FS: disk, Dir: "/tmp", FileBytes: 10_000}
			e, err := startExport(t.Context(), d.Store, &bulk.Versions{Scratch: scratch, MemoryBytes: c.memory}, etcdsnap.Note{})
			must(t, err)
			if used, _ := disk.Used(); used > c.free/3 {
				t.Errorf("%+v: the export uses %d bytes", c, used)
			}
			got, err := io.ReadAll(e)
			must(t, errors.Join(err, e.Close()))
			if used, _ := disk.Used(); int64(len(got)) != e.Size || !bytes.Equal(got, want) || used > 0 {
				t.Errorf("%d writes, %+v: the export differs, or has left %d bytes", writes, c, used)
			}
		}
	}
}

func TestUnreadExportDoesNotKeepTheStoreOpen(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	ctx, cancel := context.WithCancel(t.Context())
	copied, err := d.Export(ctx, etcdsnap.Note{}, nil)
	must(t, err)
	streamed, err := startExport(ctx, d.Store, &bulk.Versions{MemoryBytes: 1 << 20}, etcdsnap.Note{})
	must(t, err)
	cancel()
	must(t, d.Close())
	if _, err := io.ReadAll(streamed); !errors.Is(err, context.Canceled) {
		t.Errorf("reading an export without a copy: %v", err)
	}
	_, err = copied.Read(make([]byte, 10))
	must(t, errors.Join(err, copied.Close(), streamed.Close()))
}
