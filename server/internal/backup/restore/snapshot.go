package restore

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// Snapshot is a snapshot file of muster or etcd, which may be compressed or in an archive.
type Snapshot struct {
	File io.Reader
	Read snapshot.Options // the default of TempDir is the result of [fsys.TempDirFor]
}

func (s Snapshot) restore(ctx context.Context, j *job) error {
	s.Read.TempDir = cmp.Or(s.Read.TempDir, fsys.TempDirFor(j.fs, j.dir))
	file, err := snapshot.Open(ctx, s.File, s.Read)
	if err != nil {
		return err
	}
	defer file.Close()
	return Opened{file}.restore(ctx, j)
}

// Opened is a [Snapshot] that the caller has opened. Its field Library must be nil.
type Opened struct{ File *snapshot.File }

func (o Opened) restore(ctx context.Context, j *job) error {
	file := o.File
	if err := j.opt.BeforeWrite(); err != nil {
		return err
	}
	j.result.Source, file.NoHistory = KindSnapshot, j.result.MarkCompacted
	j.result.Missing = append(j.result.Missing, file.Doubt...)
	j.keep(file.Safeguards)
	// All members that restore this snapshot must compute the same ID for the result. Build it from the snapshot's
	// checksum and the restore options, because the resulting Pebble files differ from one restore to the next.
	j.id = fmt.Sprintf("%x %s", file.Sum, j.revisionsID())
	return j.create(ctx, func(files string) (uint64, error) {
		if err := file.Extract(ctx, files); err != nil {
			return 0, err
		}
		j.result.HadBackups, j.result.KeyRequired = file.HadBackups, file.EncryptedBackups
		return j.prepare(files)
	})
}

// Member is a source for a restore: a stopped member's data directory, even a damaged one (see snapshot.Salvage). If the
// restore writes to that same directory, the old files move to a subdirectory, and Options.BeforeWrite is not called.
type Member struct {
	Dir   string
	Save  snapshot.SalvageOptions
	Read  snapshot.Options
	Moved func(to string) // if not nil, is called when the member's files have been moved
}

func (m Member) restore(ctx context.Context, j *job) error {
	from, fromErr := j.fs.Stat(m.Dir)
	if to, err := j.fs.Stat(j.dir); cmp.Or(fromErr, err) == nil && fsys.SameFile(from, to) {
		j.opt.BeforeWrite = m.retire
	}
	report, err := snapshot.StreamSalvaged(ctx, m.Dir, fsys.TempDirFor(j.fs, j.dir), m.Save, func(file io.Reader) error {
		return Snapshot{File: file, Read: m.Read}.restore(ctx, j)
	})
	j.result.Source, j.result.FromMember, j.result.Missing = KindMember, &report, report.Doubt
	return err
}

func (m Member) retire() error {
	name := "replaced-" + time.Now().UTC().Format("20060102T150405.000Z")
	moved, err := recovery.Retire(m.Dir, name, true)
	if moved && m.Moved != nil {
		m.Moved(filepath.Join(m.Dir, name))
	}
	return err
}
