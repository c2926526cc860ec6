package store

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"runtime"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// StableWriter creates a store of raft-boltdb or raft-wal without log entries. It supports only SetUint64.
type StableWriter struct {
	raft.StableStore
	Path string // the file of raft-boltdb, or the directory of raft-wal
	WAL  bool
}

// SetUint64 creates the store if needed, and writes a value durably.
func (s *StableWriter) SetUint64(key []byte, n uint64) error {
	path, logs, stable, value := s.Path, logsBucket, confBucket, binary.BigEndian.AppendUint64(nil, n)
	if s.WAL {
		path, logs, stable = filepath.Join(s.Path, walMetaFile), walMetaBucket, walStableBucket
		binary.LittleEndian.PutUint64(value, n)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{logs, stable} {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		return tx.Bucket(stable).Put(key, value)
	})
	return errors.Join(err, db.Close(), SyncDir(filepath.Dir(path)))
}

// SyncDir makes the entries of dir durable. It does nothing on Windows, which can't sync a directory.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
