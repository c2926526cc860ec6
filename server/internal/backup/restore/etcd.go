package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// Etcd is a [Source] that restores from the data directory of a stopped etcd. It converts all data before it calls
// Options.BeforeWrite, so the callback can safely delete a previous node's files.
type Etcd struct {
	Dir *etcddir.Dir
}

// stagingDir is the subdirectory of the data directory in which etcd's data is converted.
const stagingDir = "etcd-import.tmp"

func (e Etcd) restore(ctx context.Context, j *job) (err error) {
	staging := filepath.Join(j.dir, stagingDir)
	if err := j.fs.MkdirAll(staging, 0o700); err != nil {
		return err
	}
	lock, err := j.fs.Lock(filepath.Join(staging, "LOCK"))
	if err != nil {
		return fmt.Errorf("another process is importing into %s: %w", j.dir, err)
	}
	defer func() { err = errors.Join(err, lock.Close(), j.fs.RemoveAll(staging)) }()
	staged := filepath.Join(staging, "image")
	index, err := e.convert(ctx, j, staged)
	if err != nil {
		return err
	}
	if err := j.opt.BeforeWrite(); err != nil {
		return err
	}
	j.result.Source = KindEtcd
	if !e.Dir.Restored { // etcdutl begins a new log, which doesn't show the age of the data
		j.origin.Term, j.origin.Index = e.Dir.LastTerm, e.Dir.LastIndex
	}
	return j.create(context.WithoutCancel(ctx), func(files string) (uint64, error) {
		names, err := j.fs.List(staged)
		for _, name := range names {
			err = cmp.Or(err, j.fs.Rename(filepath.Join(staged, name), filepath.Join(files, name)))
		}
		return index, err
	})
}

// convert empties the given directory, and converts etcd's data to a muster store there. It sets j.id, and returns
// the log index.
func (e Etcd) convert(ctx context.Context, j *job, files string) (index uint64, err error) {
	if err := cmp.Or(j.fs.RemoveAll(files), j.fs.MkdirAll(files, 0o700)); err != nil {
		return 0, err
	}
	if err := e.Dir.Extract(ctx, files, j.opt.EtcdProgress); err != nil {
		return 0, err
	}
	if index, err = j.prepare(files); err != nil {
		return 0, err
	}
	// Derive the ID from the store's content. etcd's file differs between members, even if they were restored from the
	// same snapshot.
	return index, kv.ReadSnapshot(storefs.For(j.fs), files, func(s *kv.Store) error {
		sum, revision, err := s.Hash(ctx)
		j.id = fmt.Sprintf("etcd %d %08x", revision, sum)
		return err
	})
}
