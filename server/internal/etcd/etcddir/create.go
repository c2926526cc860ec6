package etcddir

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap/snappb"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Cluster describes a new cluster of etcd.
type Cluster struct {
	ID      uint64
	Members map[uint64]Member // by ID
	Self    uint64
}

// firstIndex is the base index of the log in a newly created etcd directory. It is far above any ordinary etcd log
// index, in case etcd 3.5 is started with the new database but an old log, for example through --wal-dir. etcd then
// skips the old entries as already applied.
const firstIndex = 1_000_000_000_000

// Create completes the data directory of a member of a new cluster, as `etcdutl snapshot restore` does. The directory
// must have a [Database] without members and without the checksum of a snapshot file. Create writes the log to walDir.
// All files are durable on return.
//
// The log has one committed entry for each member, and a snapshot covers these entries. Without that snapshot, etcd
// would send a member that joins later only the log, which lacks the data.
func Create(dir, walDir string, c Cluster) error {
	ids := slices.Sorted(maps.Keys(c.Members))
	term, last := new(uint64(1)), new(firstIndex+uint64(len(ids)))
	conf := &raftpb.ConfState{Voters: ids}

	var log segment
	log.add(checksumRecord, nil)
	log.add(metadataRecord, marshal(&pb.Metadata{NodeID: &c.Self, ClusterID: &c.ID}))
	log.add(snapshotRecord, marshal(&walpb.Snapshot{Index: new(uint64(0)), Term: new(uint64(0))}))
	for i, id := range ids {
		add := marshal(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: &id, Context: c.encodeMember(id)})
		index := firstIndex + uint64(i+1)
		log.add(entryRecord, marshal(&raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Term: term, Index: &index, Data: add}))
	}
	log.add(stateRecord, marshal(&raftpb.HardState{Term: term, Vote: &ids[0], Commit: last}))
	log.add(snapshotRecord, marshal(&walpb.Snapshot{Index: last, Term: term, ConfState: conf}))

	snap := marshal(&raftpb.Snapshot{Data: c.encodeV2Store(), Metadata: &raftpb.SnapshotMetadata{Index: last, Term: term, ConfState: conf}})
	snap = marshal(&snappb.Snapshot{Crc: new(crc32.Checksum(snap, castagnoli)), Data: snap})
	return cmp.Or(
		c.editDatabase(dir, *term, *last),
		WriteFile(snapshotFile(dir, *term, *last), snap),
		WriteFile(filepath.Join(walDir, fmt.Sprintf("%016x-%016x.wal", 0, 0)), log.file),
	)
}

// editDatabase writes the member list, the term and the consistent index to etcd's database. It also deletes the
// alarms, because they refer to members of the old cluster.
func (c Cluster) editDatabase(dir string, term, index uint64) error {
	db, err := bolt.Open(Database(dir), 0o600, nil)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bolt.Tx) error {
		meta := tx.Bucket([]byte("meta"))
		err := cmp.Or(tx.DeleteBucket([]byte("alarm")), meta.Put([]byte("term"), binary.BigEndian.AppendUint64(nil, term)),
			meta.Put([]byte("consistent_index"), binary.BigEndian.AppendUint64(nil, index)))
		for id := range c.Members {
			err = cmp.Or(err, tx.Bucket([]byte("members")).Put(strconv.AppendUint(nil, id, 16), c.encodeMember(id)))
		}
		return err
	})
	return errors.Join(err, db.Close())
}

func (c Cluster) encodeMember(id uint64) []byte {
	b, _ := json.Marshal(struct {
		ID uint64 `json:"id"`
		Member
	}{id, c.Members[id]})
	return b
}

// encodeV2Store encodes the members as a v2 store, which is where etcd before 3.6 looks for them.
func (c Cluster) encodeV2Store() []byte {
	type children = map[string]v2Node
	members := v2Node{Path: "/0/members", Children: children{}}
	for id := range c.Members {
		name := strconv.FormatUint(id, 16)
		member := v2Node{Path: path.Join(members.Path, name), Children: children{}}
		for _, key := range []string{"attributes", "raftAttributes"} { // etcd takes from each only the fields that it expects
			member.Children[key] = v2Node{Path: path.Join(member.Path, key), Value: string(c.encodeMember(id))}
		}
		members.Children[name] = member
	}
	b, _ := json.Marshal(struct{ Root v2Node }{v2Node{Path: "/", Children: children{
		"0": {Path: "/0", Children: children{"members": members}},
		"1": {Path: "/1", Children: children{}},
	}}})
	return b
}

// WriteFile durably replaces a file. It creates the file's directory if necessary.
func WriteFile(path string, content []byte) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	err := fsys.ReplaceFile(fsys.OS, path, path+".tmp", func(w fsys.File) error {
		_, err := w.Write(content)
		return err
	})
	return cmp.Or(err, fsys.SyncDir(fsys.OS, filepath.Dir(dir)))
}
