package store

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"
)

// Snapshots is the read-only subset of raft.SnapshotStore.
type Snapshots interface {
	List() ([]*raft.SnapshotMeta, error)
	Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error)
}

// FileSnapshots is the directory that was passed to raft.NewFileSnapshotStore. It implements [Snapshots].
type FileSnapshots string

// snapshotMeta is the content of meta.json.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
}

// List returns the finished snapshots in any order. The ID of each is its path. A snapshot with damaged metadata is
// listed with the index and the term in its name, because it still proves that those entries were committed.
func (base FileSnapshots) List() (list []*raft.SnapshotMeta, err error) {
	dir := filepath.Join(string(base), "snapshots")
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if e.Name() == "snapshots" { // many programs give the store a directory with that name
			return FileSnapshots(dir).List()
		}
		if meta, _ := readSnapshotMeta(filepath.Join(dir, e.Name())); meta.Index > 0 && !strings.HasSuffix(e.Name(), ".tmp") {
			list = append(list, &meta.SnapshotMeta)
		}
	}
	return list, err
}

// readSnapshotMeta reads the metadata of the snapshot in dir. On error, it still returns the term and index from the
// directory's name.
func readSnapshotMeta(dir string) (snapshotMeta, error) {
	var named, stored snapshotMeta
	named.ID = dir
	_, _ = fmt.Sscanf(filepath.Base(dir), "%d-%d-", &named.Term, &named.Index) // other names leave the index 0
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil {
		return named, err
	}
	if json.Unmarshal(b, &stored) != nil || named.Index > 0 && (stored.Index != named.Index || stored.Term != named.Term) {
		return named, errors.New("meta.json is damaged")
	}
	stored.ID = dir
	return stored, nil
}

// Open opens a snapshot. If its checksum is wrong, the reader returns an error in place of io.EOF.
func (FileSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, err := readSnapshotMeta(id)
	if err != nil {
		return nil, nil, err
	}
	f, err := os.Open(filepath.Join(id, "state.bin"))
	if err != nil {
		return nil, nil, err
	}
	return &meta.SnapshotMeta, checkedReader{f, crc64.New(crc64.MakeTable(crc64.ECMA)), meta.CRC}, nil
}

type checkedReader struct {
	io.ReadCloser
	crc  hash.Hash
	want []byte
}

func (r checkedReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.crc.Write(p[:n])
	if err == io.EOF && !bytes.Equal(r.crc.Sum(nil), r.want) {
		err = errors.New("state.bin is damaged: wrong checksum")
	}
	return n, err
}
