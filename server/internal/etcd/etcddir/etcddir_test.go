package etcddir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
)

// test/etcd/procedures has the tests with directories of a real etcd.

func init() { wal.SegmentSizeBytes = 4096 }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func encoded(m proto.Message) []byte {
	b, _ := proto.Marshal(m)
	return b
}

func put(key string, size int) []byte {
	return encoded(&pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte(key), Value: bytes.Repeat([]byte("v"), size)}})
}

func v2Put(path string) []byte {
	method := protowire.AppendString([]byte{1 << 3, 1, 2<<3 | 2}, "PUT")
	return protowire.AppendString(append(method, 3<<3|2), path)
}

// makeDir returns the directory of a single member whose database is empty, and whose log has the
// given requests from index 2. It also returns the files of the log.
func makeDir(t testing.TB, applied uint64, requests ...[]byte) (dir string, segments []string) {
	dir = t.TempDir()
	must(t, os.MkdirAll(filepath.Dir(Database(dir)), 0o700))
	db, err := bolt.Open(Database(dir), 0o600, &bolt.Options{NoSync: true})
	must(t, err)
	must(t, db.Update(func(tx *bolt.Tx) error {
		_, _ = tx.CreateBucket([]byte("key"))
		meta, _ := tx.CreateBucket([]byte("meta"))
		return meta.Put([]byte("consistent_index"), binary.BigEndian.AppendUint64(nil, applied))
	}))
	must(t, db.Close())
	w, err := wal.Create(zap.NewNop(), filepath.Join(dir, "member", "wal"), encoded(&pb.Metadata{NodeID: new(uint64(7))}))
	must(t, err)
	w.SetUnsafeNoFsync()
	first := encoded(&raftpb.ConfChange{NodeId: new(uint64(7)), Context: []byte(`{"name":"a","peerURLs":["http://a:1"]}`)})
	for i, data := range append([][]byte{first}, requests...) {
		e := &raftpb.Entry{Term: new(uint64(2)), Index: new(uint64(i + 1)), Data: data}
		if i == 0 {
			e.Type = raftpb.EntryConfChange.Enum()
		}
		must(t, w.Save(&raftpb.HardState{Term: e.Term, Commit: new(uint64(i))}, []*raftpb.Entry{e}))
	}
	must(t, w.Close())
	segments, err = findSegments(dir, "")
	must(t, err)
	return dir, segments
}

func extract(t *testing.T, dir string) (kv.SnapshotInfo, error) {
	d, err := Open(dir, "")
	if err != nil {
		return kv.SnapshotInfo{}, err
	}
	defer d.Close()
	files := t.TempDir()
	if err := d.Extract(t.Context(), files, nil); err != nil {
		return kv.SnapshotInfo{}, err
	}
	return kv.InspectSnapshot(t.Context(), vfs.Default, files)
}

// Only the end of the log may be incomplete. Any other damage may hide an acknowledged write.
func TestDamagedLog(t *testing.T) {
	edit := func(path string, change func(b []byte, lastValue int)) {
		b, err := os.ReadFile(path)
		must(t, err)
		change(b, bytes.LastIndex(b, []byte("vvvv")))
		must(t, os.WriteFile(path, b, 0o600))
	}
	for name, c := range map[string]struct {
		applied  uint64
		damage   func(segments []string)
		revision int64 // 0: ErrLog
	}{
		"intact":               {0, func([]string) {}, 6},
		"torn at the end":      {0, func(s []string) { edit(s[2], func(b []byte, at int) { clear(b[at-1000:]) }) }, 5},
		"changed at the end":   {0, func(s []string) { edit(s[2], func(b []byte, at int) { b[at]++ }) }, 0},
		"torn before the end":  {0, func(s []string) { edit(s[1], func(b []byte, at int) { clear(b[at-1000:]) }) }, 0},
		"last file zeroed":     {0, func(s []string) { edit(s[2], func(b []byte, _ int) { clear(b) }) }, 0},
		"first file missing":   {0, func(s []string) { os.Remove(s[0]) }, 0},
		"middle file missing":  {0, func(s []string) { os.Remove(s[1]) }, 0},
		"behind the database":  {9, func([]string) {}, 0},
		"all files are absent": {0, func(s []string) { os.RemoveAll(filepath.Dir(s[0])) }, 0},
	} {
		dir, segments := makeDir(t, c.applied, put("a", 5000), put("b", 5000), put("c", 5000), put("d", 5000), put("e", 2000))
		c.damage(segments)
		if image, err := extract(t, dir); image.Revision != c.revision || errors.Is(err, ErrLog) != (c.revision == 0) {
			t.Errorf("%s: revision %d, error %v; want revision %d", name, image.Revision, err, c.revision)
		}
	}
}

func TestV2KeysAreReported(t *testing.T) {
	for path, want := range map[string]bool{"/0/version": false, "/1/service/leader": true} {
		dir, _ := makeDir(t, 2, v2Put(path))
		d, err := Open(dir, "")
		must(t, err)
		if d.Close(); d.HasV2Keys != want {
			t.Errorf("after a write to %s, HasV2Keys is %t", path, d.HasV2Keys)
		}
	}
}

// Earlier releases of etcd have acknowledged transactions that today's rules deny.
func TestDenialThatDependsOnTheRelease(t *testing.T) {
	forbidden := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k")}}}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{forbidden}}}}
	for _, c := range []struct {
		version string
		op      *pb.RequestOp
		want    error
	}{{"3.5.0", forbidden, nil}, {"3.5.0", nested, ErrAmbiguous}, {"3.7.0", nested, nil}} {
		var requests [][]byte
		for _, r := range []*pb.InternalRaftRequest{
			{ClusterVersionSet: &membershippb.ClusterVersionSetRequest{Ver: c.version}},
			{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root", Options: &authpb.UserAddOptions{NoPassword: true}}},
			{AuthUserAdd: &pb.AuthUserAddRequest{Name: "app", Options: &authpb.UserAddOptions{NoPassword: true}}},
			{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
			{AuthEnable: &pb.AuthEnableRequest{}},
			{Header: &pb.RequestHeader{Username: "app", AuthRevision: 9}, Txn: &pb.TxnRequest{Success: []*pb.RequestOp{c.op}}},
		} {
			requests = append(requests, encoded(r))
		}
		dir, _ := makeDir(t, 0, requests...)
		if image, err := extract(t, dir); !errors.Is(err, c.want) || image.Revision > 1 {
			t.Errorf("etcd %s, %v: revision %d, error %v; want %v", c.version, c.op, image.Revision, err, c.want)
		}
	}
}

// FuzzLog reads its input as a file of the log, as a snapshot file, and as the data of an entry.
func FuzzLog(f *testing.F) {
	dir, segments := makeDir(f, 0, put("a", 10), v2Put("/1/a"))
	seed, err := os.ReadFile(segments[0])
	must(f, err)
	f.Add(bytes.TrimRight(seed, "\x00"))
	f.Add(put("a", 1))
	f.Add(v2Put("/1/a"))
	f.Fuzz(func(t *testing.T, b []byte) {
		must(t, os.WriteFile(segments[0], b, 0o600))
		d := &Dir{path: dir}
		if err := d.readLog(nil); err == nil && len(d.pending) > 0 && d.pending[len(d.pending)-1].index > d.LastIndex {
			t.Errorf("a request follows the last index %d", d.LastIndex)
		}
		_, _, _ = parseSnapshot(b)
		d = &Dir{Members: map[uint64]Member{}}
		for _, kind := range []raftpb.EntryType{raftpb.EntryNormal, raftpb.EntryConfChange} {
			_ = d.readEntry(&raftpb.Entry{Type: &kind, Index: new(uint64(1)), Data: b}, 0, nil)
		}
	})
}
