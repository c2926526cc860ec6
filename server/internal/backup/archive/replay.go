package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// replay is one attempt to load a chosen sequence of backup files into a store.
type replay struct {
	*extraction
	disk   fsys.FS // the file system of dir
	dir    string
	loader journal.Loader // nil: only point is updated

	point     Point // the state that has been loaded so far
	passed    bool  // an entry after the moment was seen
	encrypted bool  // at least one file of changes was encrypted
	files     int   // number of files of changes that were read
	unchecked int   // bytes loaded since the free space was checked
}

// fill passes the store's content as of the restore point to l.
func (r *replay) fill(ctx context.Context, l journal.Loader) error {
	r.loader = l
	ahead := startReadAhead(ctx, r.target, r.plan.changes)
	defer ahead.stop()
	progress := r.newProgress()

	full := r.plan.full
	err := readFile(ctx, r.target, full, func(src *reader) (err error) {
		src.progress = progress
		r.summary, err = src.decode(r.opt.Keys, &r.buffers, func(d *decoder) error {
			return d.full(*full, l.Begin, func(c etcdsnap.Change) error { return r.load(c, l.Version) })
		})
		return err
	})
	r.point = full.Point()
	for ; err == nil && !r.passed && r.files < len(r.plan.changes); r.files++ {
		err = readFile(ctx, ahead, r.plan.changes[r.files].file, func(src *reader) error {
			src.progress = progress
			return r.applyChanges(src)
		})
	}
	if want := r.plan.at.Revision; err == nil && want != 0 && r.point.Revision != want {
		return fmt.Errorf("%w: the cluster has skipped revision %d; the revision before it is %d",
			ErrNoRestorePoint, want, r.point.Revision)
	}
	return err
}

// applyChanges applies the journal entries of a backup file, from the store's current position up to the restore point.
// It reads the other entries too, because only the end of the file shows whether the file is intact.
func (r *replay) applyChanges(src *reader) error {
	if src.file.To.Seq <= r.point.Position.Seq { // an earlier part of a merged file
		return nil
	}
	r.encrypted = r.encrypted || src.header.AgeBytes > 0
	var apply bool // whether the current entry is applied
	entry := func(en *journal.Entry) error {
		if apply = false; r.passed || en.Seq <= r.point.Position.Seq {
			return nil
		}
		if r.point.Position.Next(en.Stamp, en.Revision) != en.Position {
			return damaged(src.file.Name, "entry %d does not follow the state before it", en.Seq)
		}
		next := src.header.pointAfter(en)
		if r.passed = r.plan.at.compare(next) < 0; r.passed {
			return nil
		}
		// Timestamps from different members may be slightly out of order, so ignore a small step backward. Accept a
		// step larger than maxCommitDelay, which means that a clock was set back.
		if lag := r.point.Time.Sub(next.Time); lag > 0 && lag <= maxCommitDelay {
			next.Time = r.point.Time
		}
		if apply, r.point = r.loader != nil, next; !apply {
			return nil
		}
		return r.loader.Entry(en)
	}
	change := func(c etcdsnap.Change) error {
		if !apply {
			return nil
		}
		return r.load(c, r.loader.Change)
	}
	_, err := src.decode(r.opt.Keys, &r.buffers, func(d *decoder) error { return d.changes(src.file, entry, change) })
	if err == nil && (r.passed || r.plan.at.Seq == r.point.Position.Seq) {
		return errStop
	}
	return err
}

// load calls add(c) if c's key is under the prefix being restored. It also checks the free disk space periodically,
// because the restored store can be much larger than the backup files.
func (r *replay) load(c etcdsnap.Change, add func(etcdsnap.Change) error) error {
	const checkBytes = 16 << 20
	if !bytes.HasPrefix(c.Key, r.opt.Prefix) {
		return nil
	}
	if r.unchecked += len(c.Key) + len(c.Value); r.unchecked >= checkBytes {
		r.unchecked = 0
		if err := fsys.CheckSpace(r.disk, r.dir, r.reserve+2*checkBytes); err != nil {
			return err
		}
	}
	return add(c)
}

// newProgress returns a function that adds up the bytes read from backup files, and reports the percentage to
// r.opt.Progress. It returns nil if r.opt.Progress is nil.
func (r *replay) newProgress() func(bytes int) {
	if r.opt.Progress == nil {
		return nil
	}
	total, done, shown := max(r.plan.bytes(), 1), int64(0), -1
	return func(bytes int) {
		done += int64(bytes)
		if percent := int(min(100*done/total, 99)); percent > shown {
			shown = percent
			r.opt.Progress(percent)
		}
	}
}

// opener is the part of a target that reads backup files.
type opener interface {
	Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error)
}

// readFile opens f and passes a reader to the callback. For a merged file, the callback runs once per part, and can
// return errStop to stop early. If f is damaged, missing or unreadable, the error is a *fileError.
func readFile(ctx context.Context, from opener, f *File, read func(*reader) error) error {
	src, err := from.Open(ctx, f.Name, 0)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%s has disappeared: %w", f.Name, err)
	}
	if err != nil {
		return &fileError{f.Name, err}
	}
	defer src.Close()
	r, err := newReader(ctx, src, *f)
	if err == nil {
		err = r.eachPart(read)
	}
	if errors.Is(err, errStop) {
		return nil
	}
	return readError(f, err)
}

// These limit the memory for backup files that are read ahead.
const (
	aheadFiles = 16
	aheadBytes = 1 << 20 // of each file
)

// readAhead prefetches small backup files to hide the latency of one round trip per file. The caller must open the
// files in order.
type readAhead struct {
	target  target.Target
	ctx     context.Context
	cancel  func()
	files   []junction    // the files whose download has not begun
	pending []chan []byte // one channel for each download, with the result of readSmall
	running sync.WaitGroup
}

func startReadAhead(ctx context.Context, t target.Target, files []junction) *readAhead {
	ctx, cancel := context.WithCancel(ctx)
	return &readAhead{target: t, ctx: ctx, cancel: cancel, files: files}
}

// readSmall returns the content of f, or nil if f is large or can't be read.
func readSmall(ctx context.Context, t target.Target, f *File) []byte {
	if f.Size > aheadBytes {
		return nil
	}
	b, err := target.Read(ctx, t, f.Name, 0, aheadBytes+1)
	if err != nil || len(b) > aheadBytes {
		return nil
	}
	return b
}

// Open returns the next backup file, which must have this name.
func (a *readAhead) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	for ; len(a.files) > 0 && len(a.pending) <= aheadFiles; a.files = a.files[1:] {
		f, content := a.files[0].file, make(chan []byte, 1)
		a.pending = append(a.pending, content)
		a.running.Go(func() { content <- readSmall(a.ctx, a.target, f) })
	}
	b := <-a.pending[0]
	if a.pending = a.pending[1:]; b != nil {
		return io.NopCloser(bytes.NewReader(b[offset:])), nil
	}
	return a.target.Open(ctx, name, offset)
}

func (a *readAhead) stop() {
	a.cancel()
	a.running.Wait()
}
