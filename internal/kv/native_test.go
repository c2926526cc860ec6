package kv

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
	"github.com/musterhq/muster/internal/testkit/depth"
)

func readExport(e *Export, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer e.Close()
	return io.ReadAll(e)
}

// blobContent returns the decompressed blocks of a blob file.
func blobContent(t *testing.T, disk vfs.FS, path string) (all []byte) {
	f, err := disk.Open(path)
	must(t, err)
	readable, err := sstable.NewSimpleReadable(f)
	must(t, err)
	r, err := blob.NewFileReader(t.Context(), readable, blob.FileReaderOptions{})
	must(t, err)
	defer r.Close()
	index, err := r.ReadIndexBlock(t.Context(), block.NoReadEnv, nil)
	must(t, err)
	defer index.Release()
	d := colblk.DecodeBlock(index.BlockData(), 4)
	offsets := colblk.DecodeColumn(&d, 1, d.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	for i := range d.Rows() {
		h := block.Handle{Offset: offsets.At(i), Length: offsets.At(i+1) - offsets.At(i) - block.TrailerLen}
		values, err := r.ReadValueBlock(t.Context(), block.NoReadEnv, nil, h)
		must(t, err)
		all = append(all, values.BlockData()...)
		values.Release()
	}
	return all
}

// rawContent returns all keys and values in the files of a native snapshot, including those that Pebble would hide.
func rawContent(t *testing.T, file []byte) (all []byte) {
	t.Helper()
	disk := vfs.NewMem()
	h, err := snapshotv1.Extract(bytes.NewReader(file), disk, "")
	must(t, err)
	blobs := filesIn(t, disk, "", "*.blob")
	if want := 1 + min(len(blobs), 1); h.Version != want {
		t.Errorf("a snapshot with %d blob files has format %d, want %d", len(blobs), h.Version, want)
	}
	for _, path := range blobs {
		all = append(all, blobContent(t, disk, path)...)
	}
	for _, path := range filesIn(t, disk, "", "*.sst") {
		table, err := newTemporary(disk).engine().OpenTable(path)
		must(t, err)
		it, err := table.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext)
		must(t, err)
		for kv := it.First(); kv != nil; kv = it.Next() {
			value, _, err := kv.Value(nil)
			must(t, err)
			all = append(append(all, kv.K.UserKey...), value...)
		}
		must(t, it.Close())
		must(t, table.Close())
	}
	return all
}

// TestNativeExportHasWhatEtcdsFormatHas compares the two formats for stores with and without an index, whose purge
// is finished, running, or held up by backups. Each restored store is written to and exported again.
func TestNativeExportHasWhatEtcdsFormatHas(t *testing.T) {
	depth.Slow(t)
	marks := regexp.MustCompile(`<[a-z]+ \d+>`)
	for _, seed := range seedsOfBothFormats(6) {
		d, r, serial := newDriver(t), newRand(seed), 0
		padding := strings.Repeat(".", int(seed%2)*engine.LargeValue)
		for round := range 4 {
			if seed >= format2Seed {
				d.setBlobFiles(true)
				padding = strings.Repeat(".", engine.SeparatedValue)
			}
			if r.IntN(3) == 0 {
				d.setJournal(journal.Command{On: true, Record: []byte("<settings 1>" + padding)})
			}
			lease := int64(round + 1)
			d.do(&pb.LeaseGrantRequest{ID: lease, TTL: 100})
			d.do(&pb.PutRequest{Key: fmt.Append(nil, "leased", round), Lease: lease})
			d.do(&pb.LeaseRevokeRequest{ID: lease - 1})
			for range 6 {
				first := r.IntN(200)
				for range 30 {
					serial++
					if key := fmt.Sprintf("<key %03d>", first+r.IntN(20)); r.IntN(4) == 0 {
						d.delete(key)
					} else {
						d.put(key, fmt.Sprintf("<value %d>%s", serial, padding))
					}
				}
				switch current, _ := d.Revision(); r.IntN(6) {
				case 0:
					d.do(&pb.CompactionRequest{Revision: current - r.Int64N(10)})
				case 1:
					must(t, d.compactAndPurge(current))
				case 2:
					must(t, d.Reclaim(t.Context()))
				default:
					must(t, d.Prepare())
				}
			}
			if seed >= format2Seed && d.Prepare() == nil && len(d.blobFiles()) == 0 {
				t.Fatalf("seed %d, round %d: no blob files", seed, round)
			}
			note := etcdsnap.Note{HadBackups: true, EncryptedBackups: true} // hides that a restore switches backups off
			want, err := readExport(d.Export(t.Context(), note, nil))
			must(t, err)
			keep := r.IntN(4) == 0
			file, err := readExport(d.ExportNative(t.Context(), NativeOptions{KeepCompacted: keep}))
			must(t, err)
			for _, mark := range marks.FindAll(rawContent(t, file), -1) {
				if !bytes.Contains(want, mark) && (!keep || bytes.HasPrefix(mark, []byte("<settings"))) {
					t.Fatalf("seed %d, round %d: only the native file has %s", seed, round, mark)
				}
			}
			restored := restoreBackup(t, file, FoundingOptions{})
			must(t, restored.engine().Live().DB.CheckLevels(nil))
			got, err := readExport(restored.Export(t.Context(), note, nil))
			must(t, err)
			all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}
			if !bytes.Equal(got, want) || restored.get(all).Count != d.get(all).Count {
				t.Fatalf("seed %d, round %d: the restored store differs", seed, round)
			}
			if d = restored; r.IntN(3) == 0 { // this leaves ingested tables
				d = restoreBackup(t, file, FoundingOptions{MarkCompacted: true})
			}
		}
	}
}

func TestNativeExportLinksOnlyBlobFilesWithoutSecrets(t *testing.T) {
	dir := t.TempDir()
	d := &driver{TB: t, Store: New(Options{})}
	d.engine().NoMerging = true
	_, err := d.Open(dir)
	must(t, err)
	defer d.Close()
	d.setBlobFiles(true)
	secret := strings.Repeat("secret", 400)
	d.put("a", largeText)
	d.waitForIndex()
	d.putNumbered(0, 10, 2000)
	d.applyCommand(Encode(&pb.AuthUserAddRequest{
		Name: "ann", HashedPassword: base64.StdEncoding.EncodeToString([]byte(secret)),
	}))
	d.setJournal(journal.Command{Record: []byte(secret)})
	must(t, d.Prepare())
	clean, err := os.Stat(d.blobFiles()[0])
	must(t, err)
	must(t, d.applyCommand(Encode(&pb.AuthUserDeleteRequest{Name: "ann"})).Err)
	d.put(string(numberedKey(15)), secret)
	d.putNumbered(10, 20, 2000)
	must(t, d.Prepare())
	d.compactAllBut(1)
	must(t, d.Purged(t.Context()))
	from, to := mvcc.AppendPrefix(nil, numberedKey(10)), mvcc.AppendPrefix(nil, numberedKey(20))
	must(t, d.engine().Live().DB.Compact(t.Context(), from, to, false)) // now no table refers to the compacted value

	for _, keep := range []bool{false, true} {
		export, err := d.ExportNative(t.Context(), NativeOptions{KeepCompacted: keep})
		must(t, err)
		links, _ := filepath.Glob(filepath.Join(dir, engine.TempPrefix+"*", "db", clean.Name()))
		if info, err := os.Stat(strings.Join(links, "")); err != nil || !os.SameFile(info, clean) {
			t.Errorf("%s is not linked: %v", clean.Name(), err)
		}
		file, err := readExport(export, nil)
		must(t, err)
		if n := bytes.Count(rawContent(t, file), []byte(secret)); n > 1 || (n == 1) != keep {
			t.Errorf("the file has %d secrets; KeepCompacted: %v", n, keep)
		}
		for _, opt := range []FoundingOptions{{}, {MarkCompacted: true}} {
			if missing := restoreBackup(t, file, opt).checkNumbered(20, 2000); len(missing) > 0 {
				t.Errorf("%+v: lost keys: %v", opt, missing)
			}
		}
	}
}

func TestStoreFromNativeExportFollowsTheModel(t *testing.T) {
	depth.NoRace(t)
	for _, seed := range seedsOfBothFormats(4) {
		w := newWorld(t, seed)
		defer w.s.Close()
		for range 3 {
			for range 50 {
				w.read()
				w.write()
			}
			file, err := readExport(w.s.ExportNative(t.Context(), NativeOptions{}))
			must(t, err)
			w.s = restoreBackup(t, file, FoundingOptions{KeepAlarms: true}).Store
			w.checkKeysHash(w.s)
			w.s.checkInvariants(t)
		}
	}
}

// A move back to etcd leaves this alarm raised. A cluster that was restored with it would refuse all writes.
func TestNativeExportLeavesOutTheAlarmOfAMigration(t *testing.T) {
	d := newDriver(t)
	for _, member := range []uint64{1, etcdsnap.MigrationAlarm} {
		d.do(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: pb.AlarmType_CORRUPT})
	}
	file, err := readExport(d.ExportNative(t.Context(), NativeOptions{}))
	must(t, err)
	if got := restoreBackup(t, file, FoundingOptions{KeepAlarms: true}).Alarms(); len(got) != 1 || got[0].MemberID != 1 {
		t.Errorf("the restored store has the alarms %v, want only that of member 1", got)
	}
}

func TestNativeExportLeavesOutAMigration(t *testing.T) {
	d := newDriver(t)
	control := &migrationstate.Control{Phase: migrationstate.Following}
	control.Source.Password = "secret"
	d.step(migrationstate.Step{Control: control, Revision: 1}, nil)
	file, err := readExport(d.ExportNative(t.Context(), NativeOptions{KeepCompacted: true}))
	must(t, err)
	if bytes.Contains(rawContent(t, file), []byte("secret")) || restoreBackup(t, file, FoundingOptions{}).Migration().ReadOnly() {
		t.Fatal("the file has the state of the migration")
	}
}
