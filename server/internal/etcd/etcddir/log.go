package etcddir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap/snappb"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// raftLog holds the parts of etcd's log that are needed in addition to the database.
type raftLog struct {
	dir       *Dir // add sets Self, LastTerm and LastIndex
	state     raftpb.HardState
	snapshots []*walpb.Snapshot
	entries   []*raftpb.Entry // those after dir.applied, and all that change members or use the v2 API
}

// add adds the next record of etcd's WAL files.
func (l *raftLog) add(r *walpb.Record) error {
	switch r.GetType() {
	case metadataRecord:
		var m pb.Metadata
		err := proto.Unmarshal(r.Data, &m)
		l.dir.Self = m.GetNodeID()
		return err
	case stateRecord:
		return proto.Unmarshal(r.Data, &l.state)
	case snapshotRecord:
		s := &walpb.Snapshot{}
		l.snapshots = append(l.snapshots, s)
		return proto.Unmarshal(r.Data, s)
	case entryRecord:
		e := &raftpb.Entry{}
		if err := proto.Unmarshal(r.Data, e); err != nil {
			return err
		}
		for len(l.entries) > 0 && l.entries[len(l.entries)-1].GetIndex() >= e.GetIndex() { // a later leader has replaced them
			l.entries = l.entries[:len(l.entries)-1]
		}
		if _, _, v2 := parseV2(e.Data); v2 || e.GetIndex() > l.dir.applied || e.GetType() != raftpb.EntryNormal {
			l.entries = append(l.entries, e)
		}
		l.dir.LastTerm, l.dir.LastIndex = e.GetTerm(), e.GetIndex()
		return nil
	}
	return fmt.Errorf("a record has the unknown type %d", r.GetType())
}

// readLog reads etcd's WAL, and sets the fields of d that depend on it. The map holds the members found in the
// database.
func (d *Dir) readLog(stored map[uint64]Member) error {
	// 1. Read the records.
	paths, err := findSegments(d.path, d.WALDir)
	if err != nil {
		return err
	}
	l := &raftLog{dir: d}
	if err := readSegments(paths, l.add); err != nil {
		return err
	}

	// 2. Find the newest committed snapshot, and check that the log has all committed entries.
	var snap *walpb.Snapshot
	for _, s := range l.snapshots {
		if s.GetIndex() <= l.state.GetCommit() && s.GetIndex() >= snap.GetIndex() {
			snap = s
		}
	}
	if snap == nil {
		return errors.New("its beginning is missing")
	}
	if snap.GetIndex() > d.LastIndex {
		d.LastTerm, d.LastIndex = snap.GetTerm(), snap.GetIndex()
	}
	if known := max(d.applied, l.state.GetCommit()); known > d.LastIndex {
		return fmt.Errorf("it ends at index %d, but etcd has committed index %d", d.LastIndex, known)
	}
	// The first leader has term 2, so a snapshot in term 1 can only come from `etcdutl snapshot restore`.
	d.Restored = d.LastTerm == 1 && snap.GetIndex() > 0

	// 3. Begin with the members at that snapshot, and go through the entries.
	if err := d.readSnapshot(snap, stored); err != nil {
		return err
	}
	next := d.applied + 1
	for _, e := range l.entries {
		if e.GetIndex() == next {
			next++
		}
		if err := d.readEntry(e, snap.GetIndex(), stored); err != nil {
			return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
		}
	}
	if next <= d.LastIndex {
		return fmt.Errorf("it lacks entry %d, which is not in the database either", next)
	}
	return nil
}

// readSnapshot sets d.Members and d.HasV2Keys to their values at the given Raft snapshot.
func (d *Dir) readSnapshot(snap *walpb.Snapshot, stored map[uint64]Member) error {
	d.Members = map[uint64]Member{}
	if snap.GetIndex() == 0 {
		return nil
	}
	path := snapshotFile(d.path, snap.GetTerm(), snap.GetIndex())
	conf := snap.GetConfState() // etcd 3.4 has it only in the file
	file, err := os.ReadFile(path)
	if err == nil {
		conf, d.HasV2Keys, err = parseSnapshot(file)
	}
	if err != nil && (conf == nil || !errors.Is(err, os.ErrNotExist)) {
		return fmt.Errorf("read the snapshot %s: %w", path, err)
	}
	for _, id := range slices.Concat(conf.GetVoters(), conf.GetLearners()) {
		d.Members[id] = stored[id]
	}
	return nil
}

// snapshotFile returns the path of a snapshot in a data directory.
func snapshotFile(dir string, term, index uint64) string {
	return filepath.Join(dir, "member", "snap", fmt.Sprintf("%016x-%016x.snap", term, index))
}

// v2Node is a key or a directory of the v2 store. etcd keeps its members in the directory "0",
// and the keys of clients in "1".
type v2Node struct {
	Path, Value string
	Children    map[string]v2Node // nil for a key
}

// parseSnapshot decodes the content of a snapshot file.
func parseSnapshot(file []byte) (conf *raftpb.ConfState, hasV2Keys bool, err error) {
	var outer snappb.Snapshot
	var snap raftpb.Snapshot
	var store struct{ Root v2Node }
	if proto.Unmarshal(file, &outer) != nil || outer.GetCrc() != crc32.Checksum(outer.Data, castagnoli) ||
		proto.Unmarshal(outer.Data, &snap) != nil || len(snap.Data) > 0 && json.Unmarshal(snap.Data, &store) != nil {
		return nil, false, errors.New("the file is damaged")
	}
	return snap.GetMetadata().GetConfState(), len(store.Root.Children["1"].Children) > 0, nil
}

// readEntry applies a log entry to d. snapshot is the index of the Raft snapshot from which d.Members was loaded.
func (d *Dir) readEntry(e *raftpb.Entry, snapshot uint64, stored map[uint64]Member) error {
	method, path, v2 := parseV2(e.Data)
	switch {
	case e.GetType() == raftpb.EntryConfChange:
		return d.changeMembers(e, snapshot, stored)
	case e.GetType() != raftpb.EntryNormal:
		return fmt.Errorf("unknown type %v", e.GetType())
	case v2:
		writesKey := (method == "PUT" || method == "POST") && strings.HasPrefix(path, "/1")
		d.HasV2Keys = d.HasV2Keys || writesKey && e.GetIndex() > snapshot
	case len(e.Data) > 0:
		r := request{e.GetIndex(), &pb.InternalRaftRequest{}}
		if err := proto.Unmarshal(e.Data, r.InternalRaftRequest); err != nil {
			return err
		}
		d.setVersion(r.GetClusterVersionSet().GetVer())
		d.pending = append(d.pending, r)
	}
	return nil
}

func (d *Dir) changeMembers(e *raftpb.Entry, snapshot uint64, stored map[uint64]Member) error {
	var change raftpb.ConfChange
	if err := proto.Unmarshal(e.Data, &change); err != nil {
		return err
	}
	var logged Member
	_ = json.Unmarshal(change.Context, &logged) // a removal has no context
	id := change.GetNodeId()
	m, isStored := stored[id]
	if !isStored || m.PeerURLs == nil {
		m = logged
	}
	_, exists := d.Members[id]
	switch kind := change.GetType(); {
	case e.GetIndex() <= snapshot:
		if exists && d.Restored { // the database may still have the members of the old cluster
			d.Members[id] = logged
		}
	case kind == raftpb.ConfChangeRemoveNode:
		delete(d.Members, id)
	case kind == raftpb.ConfChangeUpdateNode, exists:
	case e.GetIndex() <= d.applied && !isStored: // etcd has refused the member, or removed it since
	case logged.PeerURLs == nil || d.hasPeerURL(logged.PeerURLs) && e.GetIndex() > d.applied: // etcd refuses the change
	default:
		d.Members[id] = m
	}
	return nil
}

// hasPeerURL reports whether this member has one of the URLs.
func (d *Dir) hasPeerURL(urls []string) bool {
	return slices.ContainsFunc(d.Members[d.Self].PeerURLs, func(u string) bool { return slices.Contains(urls, u) })
}

// parseV2 decodes a log entry as a request of etcd's v2 API, whose protobuf fields are an ID, the method and the path.
// Before 3.6, etcd logs such requests even if no client uses that API. ok is false for a v3 request, which is
// recognized because it never sets field 2.
func parseV2(data []byte) (method, path string, ok bool) {
	var fields [4]string
	for len(data) > 0 {
		number, kind, n := protowire.ConsumeField(data)
		if n < 0 || int(number) >= len(fields) {
			break
		}
		if kind == protowire.BytesType {
			_, _, tagLen := protowire.ConsumeTag(data)
			value, _ := protowire.ConsumeBytes(data[tagLen:])
			fields[number] = string(value)
		}
		data = data[n:]
	}
	return fields[2], fields[3], fields[2] != ""
}
