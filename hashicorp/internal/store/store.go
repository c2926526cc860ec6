// Package store reads the files of raft-boltdb, raft-wal and raft.FileSnapshotStore without changing them. It also
// creates the stable store for an export.
//
// It parses the files itself instead of using those libraries. raft-wal and FileSnapshotStore write to any directory
// that they open. raft-wal also skips most of its checksums, and one of its dependencies redirects the standard logger.
// raft-boltdb v2.3.1 doesn't compile with raft v1.8.0.
package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// TermKey is the key under which hashicorp/raft keeps the current term in a raft.StableStore.
const TermKey = "CurrentTerm"

// ErrInUse means that a process has a store open for writing.
var ErrInUse = errors.New("the store is in use; stop its process first")

// Log is the read-only subset of raft.LogStore.
type Log interface {
	LastIndex() (uint64, error)
	GetLog(index uint64, log *raft.Log) error
}

// Stores are the log store and the stable store of one member. No process can write to them until Close.
type Stores struct {
	Log  Log
	Path string // of the log
	Term uint64 // the member's current term, or 0 if no stable store was found
	Torn bool   // the log ends with an incomplete or damaged write, which is ignored

	nonEmpty []string // paths of the logs that have entries
	closers  []func() error
}

// Open opens the stores at path. That is a file of raft-boltdb, a directory of raft-wal, or a directory that contains
// such stores. They are recognised by their content, because each program names them differently.
func Open(path string) (_ *Stores, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	paths := []string{path}
	if info.IsDir() {
		entries, err := os.ReadDir(path)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			paths = append(paths, filepath.Join(path, e.Name()))
		}
	}
	s := new(Stores)
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	for _, p := range paths {
		if err := catchDamage(func() error { return s.add(p) }); err != nil {
			return nil, fmt.Errorf("%s: %w", p, err)
		}
	}
	switch {
	case s.Log == nil:
		return nil, fmt.Errorf("%s has no store of raft-boltdb or raft-wal", path)
	case len(s.nonEmpty) > 1:
		return nil, fmt.Errorf("found several logs; set Source.LogPath to one of %s", strings.Join(s.nonEmpty, ", "))
	}
	return s, nil
}

// add opens the store at path, if there is one.
func (s *Stores) add(path string) error {
	file, open := filepath.Join(path, walMetaFile), s.openWAL
	if _, err := os.Stat(file); err != nil {
		if ok, err := isBolt(path); !ok {
			return err
		}
		file, open = path, s.openBoltLog
	}
	db, err := openBolt(file)
	if errors.Is(err, ErrInUse) && filepath.Base(file) == walMetaFile {
		return fmt.Errorf("%w (raft-wal v0.4.0 keeps its lock after Close; if this process has closed it, import a copy)", err)
	}
	if err != nil {
		return err
	}
	s.closers = append(s.closers, db.Close)
	var log Log
	if err := db.View(func(tx *bbolt.Tx) error { log, err = open(tx); return err }); err != nil || log == nil {
		return err
	}
	last, err := log.LastIndex()
	if last > 0 {
		s.nonEmpty = append(s.nonEmpty, path)
	}
	if last > 0 || s.Log == nil {
		s.Log, s.Path = log, path
	}
	return err
}

// Close closes and unlocks the files.
func (s *Stores) Close() {
	for _, closeFile := range s.closers {
		_ = closeFile() // nothing was written
	}
}

// catchDamage calls read, and returns an error for the panic or memory fault with which bbolt reacts to a damaged file.
func catchDamage(read func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the file is damaged: %v", p)
		}
	}()
	return read()
}
