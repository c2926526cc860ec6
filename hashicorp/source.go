package hashicorp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/hashicorp/internal/store"
)

// Source is the data of one stopped member of a hashicorp/raft cluster. Most programs set only ID and Dir.
type Source struct {
	// ID is the member's raft.Config.LocalID, which hashicorp/raft doesn't store. Required.
	ID raft.ServerID

	// Dir is the directory that the member passed to raft.NewFileSnapshotStore, or a copy that was made after the
	// member had stopped. It must also contain the file of raft-boltdb or the directory of raft-wal, under any name.
	Dir string

	// LogPath is the raft-boltdb file or the raft-wal directory. Set it if the log is outside Dir, or if Dir contains
	// several logs.
	LogPath string

	// LogStore and SnapshotStore are used in place of the files, for stores of other kinds. Import only reads them,
	// and can't tell whether they are in use. If LogStore is a raft.StableStore too, Import reads the term from it.
	LogStore      raft.LogStore
	SnapshotStore raft.SnapshotStore
}

// entryID identifies a log entry.
type entryID struct{ term, index uint64 }

// compare orders the last entries of two logs as an election does: the higher one is more up to date.
func (a entryID) compare(b entryID) int {
	return cmp.Or(cmp.Compare(a.term, b.term), cmp.Compare(a.index, b.index))
}

// member is an open Source.
type member struct {
	*store.Stores
	id        raft.ServerID
	snapshots []snapshot
	last      entryID // of the log or of a snapshot
}

// snapshot is a snapshot of a member, which may be damaged.
type snapshot struct {
	*raft.SnapshotMeta
	store store.Snapshots
}

func (s Source) open() (m *member, err error) {
	m = &member{id: s.ID, Stores: &store.Stores{Log: s.LogStore}}
	switch {
	case s.ID == "":
		return nil, errors.New("Source.ID is not set")
	case s.Dir == "" && (s.SnapshotStore == nil || s.LogStore == nil && s.LogPath == ""):
		return nil, errors.New("Source.Dir is not set")
	case s.LogStore == nil:
		if m.Stores, err = store.Open(cmp.Or(s.LogPath, s.Dir)); err != nil {
			return nil, err
		}
	}
	if stable, ok := s.LogStore.(raft.StableStore); ok {
		m.Term, _ = stable.GetUint64([]byte(store.TermKey)) // each store has its own error for a missing key
	}
	var snapshots store.Snapshots = store.FileSnapshots(s.Dir)
	if s.SnapshotStore != nil {
		snapshots = s.SnapshotStore
	}
	if err := m.load(snapshots); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// load sets m.snapshots and m.last.
func (m *member) load(snapshots store.Snapshots) error {
	list, err := snapshots.List()
	if err != nil {
		return err
	}
	for _, meta := range list {
		m.snapshots = append(m.snapshots, snapshot{meta, snapshots})
		if meta.Index > m.last.index {
			m.last = entryID{meta.Term, meta.Index}
		}
	}
	index, err := m.Log.LastIndex()
	if err != nil {
		return err
	}
	if index > m.last.index {
		var log raft.Log
		if err := m.Log.GetLog(index, &log); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
		// Use the more up-to-date of the snapshot and the last log entry. A member that receives a snapshot keeps its
		// old log, which may be longer but of an earlier term.
		m.last = slices.MaxFunc([]entryID{m.last, {log.Term, index}}, entryID.compare)
	}
	if m.last.index == 0 {
		return errors.New("it has neither log entries nor a snapshot")
	}
	return nil
}

// entry returns an entry of the log. The error wraps raft.ErrLogNotFound if there is none at the index.
func (m *member) entry(ctx context.Context, index uint64) (*raft.Log, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	log := new(raft.Log)
	err := m.Log.GetLog(index, log)
	if err == nil && (log.Index != index || log.Type > raft.LogConfiguration) {
		err = errors.New("the entry is damaged")
	}
	if err != nil {
		return nil, fmt.Errorf("member %q: entry %d: %w", m.id, index, err)
	}
	return log, nil
}

// has reports whether m's log contains the entry with the given index and term.
func (m *member) has(ctx context.Context, id entryID) (bool, error) {
	log, err := m.entry(ctx, id.index)
	if errors.Is(err, raft.ErrLogNotFound) {
		return false, nil
	}
	return err == nil && log.Term == id.term, err
}

// copyTo writes the content of the snapshot to w, and returns its size.
func (s snapshot) copyTo(ctx context.Context, w io.Writer) (size int64, err error) {
	_, r, err := s.store.Open(s.ID)
	if err == nil {
		defer r.Close()
		size, err = io.Copy(w, contextReader{ctx, r})
	}
	if err != nil {
		return 0, fmt.Errorf("snapshot %s: %w", s.ID, err)
	}
	return size, nil
}

// contextReader reads from r until ctx ends.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
