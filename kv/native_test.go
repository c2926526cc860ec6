package kv

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/internal/kvshared/journal"
	"github.com/musterhq/muster/internal/kvshared/migrationstate"
	"github.com/musterhq/muster/internal/kvshared/snapshotv1"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/kv/internal/engine"
)

func readExport(e *Export, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer e.Close()
	return io.ReadAll(e)
}

// rawContent returns all keys and values in the files of a native snapshot, including those that Pebble would hide.
func rawContent(t *testing.T, file []byte) (all []byte) {
	t.Helper()
	disk := vfs.NewMem()
	h, err := snapshotv1.Extract(bytes.NewReader(file), disk, "")
	must(t, err)
	for _, f := range h.Files {
		if !strings.HasSuffix(f.Path, ".sst") {
			continue
		}
		table, err := newTemporary(disk).engine.OpenTable(f.Path)
		must(t, err)
		it, err := table.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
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
	for seed := range uint64(6) {
		d, r, serial := newDriver(t), newRand(seed), 0
		padding := strings.Repeat(".", int(seed%2)*engine.LargeValue)
		for round := range 4 {
			if r.IntN(3) == 0 {
				d.setJournal(journal.Command{On: true, Record: []byte("<settings 1>")})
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
			want, err := readExport(d.Export(t.Context(), nil))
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
			must(t, restored.engine.Live().DB.CheckLevels(nil))
			got, err := readExport(restored.Export(t.Context(), nil))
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

func TestStoreFromNativeExportFollowsTheModel(t *testing.T) {
	for seed := range uint64(4) {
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
