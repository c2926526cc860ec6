package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"

	bolt "go.etcd.io/bbolt"

	"github.com/musterhq/muster/statemachine"
)

// command sets or deletes a key.
type command struct {
	Key, Value []byte
	Delete     bool
}

// errInvalid is the result of a command that can't be applied. Other commands have the result nil.
var errInvalid = fmt.Errorf("invalid command: it needs a key of 1 to %d bytes", bolt.MaxKeySize)

// The database has one bucket for the keys, and one that holds the header.
var dataBucket, headerBucket, headerKey = []byte("data"), []byte("header"), []byte("header")

// header is the metadata that is stored beside the keys, such as their hash. Each transaction updates the header
// together with the keys, so the two match after a crash.
type header struct {
	index uint64 // all entries up to this index are applied
	hash  uint64 // the sum of hashPair over all keys
}

func (h header) encode() []byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, h.index), h.hash)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

func readHeader(tx *bolt.Tx) (header, error) {
	if b := tx.Bucket(headerBucket).Get(headerKey); len(b) >= 16 {
		if h := (header{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}); bytes.Equal(b, h.encode()) {
			return h, nil
		}
	}
	return header{}, fmt.Errorf("%w: the header is invalid", statemachine.ErrDamaged)
}

// hashPair returns the hash of a key and its value. A sum of such hashes can be updated with each
// change, and doesn't depend on the order of the changes.
func hashPair(key, value []byte) uint64 {
	sum := sha256.New()
	sum.Write(binary.AppendUvarint(nil, uint64(len(key))))
	sum.Write(key)
	sum.Write(value)
	return binary.BigEndian.Uint64(sum.Sum(nil))
}

// store is the state machine.
type store struct {
	statemachine.Base
	dir string

	// Only the node's goroutine changes db, in Open and Restore. Other goroutines hold mu while they use db.
	mu sync.RWMutex
	db *bolt.DB
}

var (
	_ statemachine.Machine  = (*store)(nil)
	_ statemachine.Capturer = (*store)(nil)
	_ statemachine.Hasher   = (*store)(nil)
)

// view calls f in a read transaction. It may be called by any goroutine, also during Restore.
func (s *store) view(f func(*bolt.Tx) error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.db.View(f)
}

// get returns the value of a key, or nil if the key doesn't exist.
func (s *store) get(key []byte) (value []byte, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		value = bytes.Clone(tx.Bucket(dataBucket).Get(key)) // bbolt's memory is valid only in the transaction
		return nil
	})
	return value, err
}

func (s *store) header() (h header, err error) {
	err = s.view(func(tx *bolt.Tx) (err error) {
		h, err = readHeader(tx)
		return err
	})
	return h, err
}

func (s *store) Open(dir string) (uint64, error) {
	// Remove the incomplete copy that a crash during Restore may have left.
	if err := os.RemoveAll(filepath.Join(dir, restoredFile)); err != nil {
		return 0, err
	}
	db, h, err := openDB(filepath.Join(dir, dbFile))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dir, s.db = dir, db
	return h.index, err
}

// Apply applies all entries in one transaction, which bbolt syncs. muster doesn't need that sync,
// but bbolt does: with NoSync, a power failure can leave a file whose pages don't fit together.
// Under load, many commands share a call of Apply.
func (s *store) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	results := make([]statemachine.Result, len(entries))
	err := s.db.Update(func(tx *bolt.Tx) error {
		h, err := readHeader(tx)
		if err != nil {
			return err
		}
		data := tx.Bucket(dataBucket)
		for i, e := range entries {
			var c command
			if json.Unmarshal(e.Command, &c) != nil || len(c.Key) == 0 || len(c.Key) > bolt.MaxKeySize {
				results[i] = errInvalid // an error from Apply would stop all members
				continue
			}
			if old := data.Get(c.Key); old != nil {
				h.hash -= hashPair(c.Key, old)
			}
			if c.Delete {
				err = data.Delete(c.Key)
			} else {
				h.hash += hashPair(c.Key, c.Value)
				err = data.Put(c.Key, append([]byte{}, c.Value...)) // Get could not tell nil from a missing key
			}
			if err != nil {
				return err
			}
		}
		h.index = through
		return tx.Bucket(headerBucket).Put(headerKey, h.encode())
	})
	return results, err
}

// Hash lets the members compare their states. It takes constant time.
func (s *store) Hash() (uint64, error) {
	h, err := s.header()
	return h.hash, err
}

// Capture begins a read transaction, which is unaffected by later calls of Apply.
func (s *store) Capture() (statemachine.Captured, error) {
	tx, err := s.db.Begin(false)
	return capture{tx}, err
}

type capture struct{ tx *bolt.Tx }

func (c capture) Checkpoint(ctx context.Context, dir string) error {
	if _, err := verify(ctx, c.tx); err != nil { // damage must not reach other members
		return err
	}
	return writeCompact(ctx, filepath.Join(dir, dbFile), c.tx)
}

func (c capture) Close() error { return c.tx.Rollback() }

func (s *store) Checkpoint(dir string) error {
	return s.db.View(func(tx *bolt.Tx) error { return capture{tx}.Checkpoint(context.Background(), dir) })
}

// Restore copies the checkpoint, checks the copy, and renames it. A crash therefore leaves the old
// state or the new one. Reads use the old state until the new one is complete.
func (s *store) Restore(dir string, through uint64) error {
	checkpoint, err := os.Open(filepath.Join(dir, dbFile))
	if err != nil {
		return err
	}
	defer checkpoint.Close()
	name := filepath.Join(s.dir, restoredFile)
	defer func() { _ = os.Remove(name) }() // after an error, the copy must not fill the disk
	if err := writeFile(name, checkpoint); err != nil {
		return err
	}
	db, h, err := openDB(name)
	if err != nil {
		return err
	}
	if h.index < through {
		err = fmt.Errorf("%w: the checkpoint is at index %d, want %d", statemachine.ErrDamaged, h.index, through)
	} else {
		err = rename(name, filepath.Join(s.dir, dbFile))
	}
	if err != nil {
		return errors.Join(err, db.Close())
	}
	s.mu.Lock()
	old := s.db
	s.db = db
	s.mu.Unlock()
	return old.Close()
}

func (s *store) Close() error { return s.db.Close() }
