package snapshot

import (
	"crypto/sha256"
	"fmt"
	"io"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/replicated"
)

// Digest returns the SHA-256 of the names and contents of the snapshot's files.
func (s *Snapshot) Digest() ([]byte, error) {
	h := sha256.New()
	for _, file := range s.Files {
		fmt.Fprintf(h, "%q %d\n", file.Path, file.Size)
		f, err := s.disk.fs.Open(filepath.Join(s.Dir(), file.Path))
		if err != nil {
			return nil, storageError(err)
		}
		_, err = io.Copy(h, f)
		_ = f.Close() // it was only read
		if err != nil {
			return nil, storageError(err)
		}
	}
	return h.Sum(nil), nil
}

// SetMembers replaces the members that are recorded in snap, atomically and durably. It is
// for a snapshot that was restored from a backup before its cluster was founded.
func (s *Store) SetMembers(snap *Snapshot, conf *raftpb.ConfState, members replicated.Membership) error {
	m := snap.manifest()
	m.Meta.ConfState, m.Meta.Membership = conf, members
	b, err := m.encode()
	if err != nil {
		return err
	}
	// Update the manifest's spare copy too, because a repair uses it if the manifest is damaged. If the copy still
	// listed this node as the only member, the node would elect itself.
	for _, file := range []string{manifestCopyName, manifestName} {
		name := filepath.Join(snap.dir, file)
		if err := s.disk.writeFile(name+".new", b); err != nil {
			return err
		}
		if err := s.disk.rename(name+".new", name); err != nil {
			return err
		}
	}
	s.mu.Lock()
	snap.ConfState, snap.Membership = conf, members
	s.mu.Unlock()
	return s.disk.syncDir(snap.dir)
}

// Clear deletes all snapshots. None may be in use.
func (s *Store) Clear() error {
	s.mu.Lock()
	all := s.snapshots
	s.snapshots = nil
	s.mu.Unlock()
	for _, snap := range all {
		if err := s.delete(snap.dir); err != nil {
			return err
		}
	}
	return nil
}
